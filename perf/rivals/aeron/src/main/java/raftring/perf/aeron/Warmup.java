package raftring.perf.aeron;

import java.lang.management.ManagementFactory;
import java.time.Duration;

/** Runs the load until the JIT compiler has finished, which takes longer than the usual {@code --warmup}. */
final class Warmup {
    private static final long ROUND = Duration.ofMillis(100).toNanos();
    private static final long TIME_MAX = Duration.ofSeconds(10).toNanos();

    /** The compiler has finished if it takes at most so many milliseconds in each of several rounds in a row. */
    private static final long QUIET_MILLISECONDS = 5;

    private static final int QUIET_ROUNDS = 3;

    private Warmup() {}

    static void run(Plan plan, Leader leader) {
        // A low rate would need minutes to make the code of a message hot.
        repeat(plan.withSchedule(Plan.RATE_MAX, ROUND), leader);
        if (!plan.isSaturated()) {
            repeat(plan.withSchedule(plan.rate(), ROUND), leader);
        }
    }

    private static void repeat(Plan round, Leader leader) {
        var compiler = ManagementFactory.getCompilationMXBean();
        long deadline = System.nanoTime() + TIME_MAX;
        int quietRounds = 0;
        while (quietRounds < QUIET_ROUNDS && System.nanoTime() < deadline) {
            long before = compiler.getTotalCompilationTime();
            new Load(round, leader).run();
            boolean isQuiet = compiler.getTotalCompilationTime() - before <= QUIET_MILLISECONDS;
            quietRounds = isQuiet ? quietRounds + 1 : 0;
        }
        if (quietRounds < QUIET_ROUNDS) {
            System.err.println("aeron: the JIT compiler has not finished, so the figures may be worse than they should be");
        }
    }
}
