package raftring.perf.aeron;

import static java.lang.foreign.ValueLayout.ADDRESS;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.invoke.MethodHandle;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.stream.IntStream;

/** The available CPUs, and pinning threads to them. */
final class Affinity {
    private static final int CPUS_MAX = 1024;
    private static final int THIS_THREAD = 0;
    private static final MethodHandle SCHED_SETAFFINITY = schedSetaffinity();

    private Affinity() {}

    /** Parses a list in the kernel's format, such as {@code 0-15,32}. */
    static List<Integer> parse(String list) {
        var cpus = new ArrayList<Integer>();
        for (var part : list.strip().split(",")) {
            if (!part.matches("\\d{1,4}(-\\d{1,4})?")) {
                throw new Failure("\"" + list + "\" is no list of CPUs: write 0,1 or 0-31 or all");
            }
            var ends = part.split("-");
            IntStream.rangeClosed(Integer.parseInt(ends[0]), Integer.parseInt(ends[ends.length - 1])).forEach(cpus::add);
        }
        return cpus;
    }

    /** Returns the CPUs that the calling thread may use. */
    static List<Integer> allowed() throws IOException {
        var field = "Cpus_allowed_list:";
        var status = Files.readAllLines(Path.of("/proc/thread-self/status"));
        var line = status.stream().filter(it -> it.startsWith(field)).findFirst().orElseThrow();
        return parse(line.substring(field.length()));
    }

    /** Keeps all threads on these CPUs, also those of the JIT compiler and those that start later. */
    static void confineProcess(List<Integer> cpus) throws IOException {
        try (var threads = Files.list(Path.of("/proc/self/task"))) {
            // This fails only for a thread that has exited meanwhile.
            threads.forEach(thread -> set(Integer.parseInt(thread.getFileName().toString()), cpus));
        }
    }

    /** Pins the calling thread. */
    static void pin(int cpu) {
        if (!set(THIS_THREAD, List.of(cpu))) {
            throw new Failure("cannot keep a thread on core " + cpu);
        }
    }

    private static boolean set(int thread, List<Integer> cpus) {
        var bits = new BitSet();
        cpus.forEach(bits::set);
        try (var arena = Arena.ofConfined()) {
            var mask = arena.allocateFrom(JAVA_LONG, Arrays.copyOf(bits.toLongArray(), CPUS_MAX / Long.SIZE));
            return (int) SCHED_SETAFFINITY.invokeExact(thread, mask.byteSize(), mask) == 0;
        } catch (Throwable error) {
            throw new IllegalStateException("cannot call sched_setaffinity", error);
        }
    }

    // Java has no other way to pin a thread.
    @SuppressWarnings("restricted")
    private static MethodHandle schedSetaffinity() {
        var linker = Linker.nativeLinker();
        var signature = FunctionDescriptor.of(JAVA_INT, JAVA_INT, JAVA_LONG, ADDRESS);
        return linker.downcallHandle(linker.defaultLookup().findOrThrow("sched_setaffinity"), signature);
    }
}
