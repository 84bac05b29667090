package raftring.perf.aeron;

import java.time.Duration;
import java.util.function.BooleanSupplier;
import org.HdrHistogram.Histogram;

/** One run of a plan: decides when the leader proposes, and measures. Times are those of {@link System#nanoTime}. */
final class Load {
    /** A saturated run warms up for at least so many windows. */
    private static final int WARMUP_WINDOWS = 2;

    /** It measures at least so many windows, because acks arrive nearly a whole window at a time. */
    private static final int MEASURED_WINDOWS = 8;

    /** It waits at most so long for those windows. */
    private static final long EXTENSION_MAX = Duration.ofSeconds(20).toNanos();

    /** Proposals without an ack after this time count as dropped. */
    private static final long DRAIN_MAX = Duration.ofSeconds(2).toNanos();

    private static final long LATENCY_MAX = Duration.ofHours(1).toNanos();
    private static final long NOT_YET = Long.MAX_VALUE;

    private final Plan plan;
    private final Leader leader;
    private final Matches matches;
    private final Histogram latencies = new Histogram(LATENCY_MAX, 3);

    /** When each uncommitted proposal of a saturated run was published, at its index modulo the length. */
    private final long[] publishedAt;

    private final long first;
    private final long start = System.nanoTime();
    private long now = start;
    private long committed;

    /** The latencies of these proposals count. No later ones are published. */
    private long measuredFirst = NOT_YET;

    private long measuredEnd = NOT_YET;

    Load(Plan plan, Leader leader) {
        this.plan = plan;
        this.leader = leader;
        matches = leader.matches();
        publishedAt = new long[2 * Integer.highestOneBit(plan.window())];
        first = leader.next();
        committed = matches.quorum();
    }

    Outcome run() {
        return plan.isSaturated() ? runSaturated() : runPaced();
    }

    /** The measurement begins and ends when the slowest follower acks, so that no window counts in part. */
    private Outcome runSaturated() {
        runUntil(start + plan.warmup(), () -> false);
        runUntilAllHave(first + (long) WARMUP_WINDOWS * plan.window());
        var opened = reading(matches.slowest());
        measuredFirst = leader.next();
        runUntil(now + plan.duration(), () -> false);
        runUntilAllHave(opened.proposals() + (long) MEASURED_WINDOWS * plan.window());
        var closed = reading(matches.slowest());
        measuredEnd = leader.next();
        return finish(opened, closed);
    }

    private Outcome runPaced() {
        measuredFirst = dueBefore(start + plan.warmup());
        measuredEnd = dueBefore(start + plan.warmup() + plan.duration());
        runUntil(start + plan.warmup(), () -> false);
        var opened = reading(matches.quorum());
        runUntil(now + plan.duration(), () -> false);
        return finish(opened, reading(matches.quorum()));
    }

    /** Waits for the last acks. A proposal without a quorum counts with its age, so that a stall cannot improve the percentiles. */
    private Outcome finish(Outcome.Reading opened, Outcome.Reading closed) {
        runUntil(now + DRAIN_MAX, () -> matches.slowest() >= measuredEnd);
        long unacked = measuredEnd - Math.max(committed, measuredFirst);
        recordLatencies(measuredEnd);
        return new Outcome(plan, opened, closed, latencies, unacked, measuredEnd * plan.followers() - matches.sum());
    }

    private Outcome.Reading reading(long proposals) {
        return Outcome.Reading.now(proposals, matches.sum());
    }

    /** Runs until the slowest follower acks again, and has at least so many proposals. */
    private void runUntilAllHave(long proposals) {
        long wanted = Math.max(proposals, matches.slowest() + 1);
        runUntil(now + EXTENSION_MAX, () -> matches.slowest() >= wanted);
    }

    private void runUntil(long deadline, BooleanSupplier isDone) {
        while (now < deadline && !isDone.getAsBoolean()) {
            turn();
        }
    }

    /** Publishes all that the schedule and the window allow, so that the driver finds full datagrams, and reads the acks. */
    private void turn() {
        long allowed = plan.isSaturated() ? matches.slowest() + plan.lagMax() : dueBefore(now + 1);
        long end = Math.min(Math.min(allowed, committed + plan.window()), measuredEnd);
        long from = leader.next();
        leader.propose(end);
        for (long proposal = from; proposal < leader.next(); proposal++) {
            publishedAt[slot(proposal)] = now;
        }
        leader.exchange();
        now = System.nanoTime();
        recordLatencies(matches.quorum());
    }

    private void recordLatencies(long end) {
        for (long proposal = Math.max(committed, measuredFirst); proposal < end; proposal++) {
            long since = plan.isSaturated() ? publishedAt[slot(proposal)] : dueAt(proposal);
            latencies.recordValue(Math.clamp(now - since, 0, LATENCY_MAX));
        }
        committed = end;
    }

    private int slot(long proposal) {
        return (int) proposal & (publishedAt.length - 1);
    }

    private long dueAt(long proposal) {
        return start + (long) ((proposal - first) * 1e9 / plan.rate());
    }

    /** Returns the index of the first proposal that is not due before this time. */
    private long dueBefore(long time) {
        return first + (long) Math.ceil((double) (time - start) * plan.rate() / 1e9);
    }
}
