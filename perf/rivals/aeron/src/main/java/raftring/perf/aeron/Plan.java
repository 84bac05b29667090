package raftring.perf.aeron;

import static raftring.perf.aeron.Failure.require;

import java.io.IOException;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * What the flags of {@code load} ask for. Times are in nanoseconds.
 *
 * @param window the most proposals that wait for a quorum
 * @param lagMax the most proposals that a follower may lack in a saturated run
 * @param cores the leader's CPU, and then those of the followers
 */
record Plan(int followers, long rate, int entrySize, long warmup, long duration, int window, int lagMax, List<Integer> cores) {

    /** From this rate on, the leader proposes whenever the window has room. */
    static final long RATE_MAX = 100_000_000;

    /** Each follower takes 12 MiB of buffers, and 511 followers on one CPU do not connect within 30 s. */
    private static final int FOLLOWERS_MAX = 63;

    private static final int WINDOW = 2048;
    private static final int WINDOW_BYTES = 16 << 20;
    private static final int IN_FLIGHT_MAX = 1 << 18;
    private static final int IN_FLIGHT_BYTES_MAX = 512 << 20;
    private static final int LAG_WINDOWS = 4;

    /** A comparison always names files, and reads the RESULT line if there are none. A call of Aeron takes one proposal. */
    private static final Set<String> IGNORED_FLAGS = Set.of("--json", "--hgrm", "--proposals-per-call");

    private static final Set<String> FLAGS =
            Set.of("--followers", "--rate", "--entry-size", "--warmup", "--duration", "--window", "--cores");

    /** The flags that are accepted with only one value. */
    private static final Map<String, String> FIXED_FLAGS = Map.of(
            "--host", "core",
            "--leader", "synthetic",
            "--send", "lent",
            "--receive", "lent",
            "--entries-per-message", "1",
            "--driver", "epoll");

    static Plan parse(List<String> arguments) throws IOException {
        require(!arguments.isEmpty() && arguments.getFirst().equals("load"), "the only command is load");
        var flags = flags(arguments.subList(1, arguments.size()));
        int followers = within("--followers", Quantity.count(flags.getOrDefault("--followers", "1")), 1, FOLLOWERS_MAX);
        int entrySize = within("--entry-size", Quantity.size(flags.getOrDefault("--entry-size", "64")), 0, Append.ENTRY_SIZE_MAX);
        long duration = Quantity.nanoseconds(flags.getOrDefault("--duration", "4s"));
        require(duration > 0, "--duration 0 measures nothing: give a time such as 4s");

        int bytes = Math.max(entrySize, 1);
        int inFlightMax = Math.min(IN_FLIGHT_MAX, IN_FLIGHT_BYTES_MAX / (bytes * followers));
        int window = flags.containsKey("--window")
                ? within("--window", Quantity.count(flags.get("--window")), 1, IN_FLIGHT_MAX)
                : Math.min(Math.min(WINDOW, WINDOW_BYTES / bytes), inFlightMax);
        return new Plan(
                followers,
                rate(flags.getOrDefault("--rate", "10000")),
                entrySize,
                Quantity.nanoseconds(flags.getOrDefault("--warmup", "1s")),
                duration,
                window,
                Math.clamp((long) LAG_WINDOWS * window, window, Math.max(window, inFlightMax)),
                cores(flags.getOrDefault("--cores", "0,1")));
    }

    boolean isSaturated() {
        return rate == RATE_MAX;
    }

    /** Returns the same load at another rate and for another time, without a warm-up. */
    Plan withSchedule(long otherRate, long otherDuration) {
        return new Plan(followers, otherRate, entrySize, 0, otherDuration, window, lagMax, cores);
    }

    private static Map<String, String> flags(List<String> arguments) {
        var flags = new HashMap<String, String>();
        var rest = new ArrayDeque<>(arguments);
        while (!rest.isEmpty()) {
            var parts = rest.remove().split("=", 2);
            var name = parts[0];
            var fixed = FIXED_FLAGS.get(name);
            require(FLAGS.contains(name) || IGNORED_FLAGS.contains(name) || fixed != null, "it has no " + name + ": leave it out");
            var value = parts.length == 2 ? parts[1] : rest.poll();
            require(value != null, name + " needs a value");
            require(fixed == null || fixed.equals(value), "it has no " + name + " " + value + ": give " + fixed + ", or leave it out");
            flags.put(name, value);
        }
        return flags;
    }

    private static int within(String flag, long value, int least, int most) {
        require(least <= value && value <= most, "it has no " + flag + " " + value + ": give " + least + " to " + most);
        return (int) value;
    }

    private static long rate(String text) {
        long rate = text.equalsIgnoreCase("max") ? RATE_MAX : Quantity.count(text);
        require(rate > 0, "--rate 0 never sends: give the proposals per second, or max");
        return Math.min(rate, RATE_MAX);
    }

    private static List<Integer> cores(String text) throws IOException {
        var allowed = Affinity.allowed();
        var cores = text.equalsIgnoreCase("all") ? allowed : Affinity.parse(text);
        require(allowed.containsAll(cores), "--cores names a CPU that may not be used here: choose from " + allowed);
        require(Set.copyOf(cores).size() == cores.size(), "--cores names a CPU twice: name each once");
        require(cores.size() >= 2, "the leader and the followers never sleep: give at least two --cores");
        return cores;
    }
}
