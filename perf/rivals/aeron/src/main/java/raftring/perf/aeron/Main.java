package raftring.perf.aeron;

import java.io.IOException;
import java.util.List;

/**
 * The command {@code load} of raftring-perf over Aeron. {@code build.sh PROGRAM} only builds it, and {@code test.sh PROGRAM} tests it.
 *
 * <p>It takes up to 63 followers, each with 12 MiB in {@code /dev/shm}, and entries of up to 65,448 bytes. Each flag takes one value.
 *
 * <p>The leader writes each proposal once, in place, to an exclusive UDP publication with one destination for each follower. Each
 * follower has its own port, subscription and publication for acks. Each CPU has one thread, which runs its members and their media
 * driver. Terms and socket buffers have 4 MiB and are touched before the run, and bounds checks are off. The driver in C is not on
 * Maven Central, so the one in Java is measured.
 *
 * <ul>
 *   <li>Its threads never sleep, and it needs no pacer. It takes two whole CPUs at any rate, and its latencies include no wake-up.
 *   <li>Datagrams have up to 65,504 bytes, which loopback does not fragment. An MTU of 1,500 bytes would need about 45 times as many.
 *   <li>It has no congestion control, but repairs lost datagrams.
 *   <li>It adds 32 bytes to each message and pads it to a multiple of 32, so an entry of 64 bytes takes 128.
 *   <li>Before {@code --warmup} it runs until the JIT compiler has finished, and warns if 10 s were not enough. Its CPU time includes
 *       all threads of the JVM.
 *   <li>Its meter is a port to Java. It prints only {@code RESULT}, without the latencies of single acks or late sends.
 * </ul>
 */
final class Main {
    private Main() {}

    static void main(String[] arguments) throws IOException {
        Thread.setDefaultUncaughtExceptionHandler((_, error) -> fail(error));
        var plan = Plan.parse(List.of(arguments));
        Affinity.confineProcess(plan.cores());
        var leader = Cluster.start(plan);
        Warmup.run(plan, leader);
        var outcome = new Load(plan, leader).run();
        System.out.println(outcome.resultLine());
        Failure.require(outcome.dropped() == 0 || !plan.isSaturated(), outcome.dropped() + " messages have no ack");
    }

    /** Ends the program after an error on any thread, also one that Aeron would only log. */
    static void fail(Throwable error) {
        System.err.println("aeron: " + (error instanceof Failure ? error.getMessage() : error));
        System.exit(1);
    }
}
