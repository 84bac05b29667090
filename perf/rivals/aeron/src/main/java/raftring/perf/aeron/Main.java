package raftring.perf.aeron;

import java.io.IOException;
import java.util.List;

/** The command {@code load} of raftring-perf over Aeron. perf/README.md has the design and the tuning. */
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
