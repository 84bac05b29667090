package raftring.perf.aeron;

import com.sun.management.OperatingSystemMXBean;
import java.lang.management.ManagementFactory;
import java.util.Locale;
import java.util.StringJoiner;
import org.HdrHistogram.Histogram;

/**
 * The figures of one run.
 *
 * @param latencies nanoseconds until a quorum had each proposal
 * @param unacked proposals without a quorum at the end
 * @param dropped messages without an ack at the end, of all followers
 */
record Outcome(Plan plan, Reading opened, Reading closed, Histogram latencies, long unacked, long dropped) {

    /** The counters at one end of the measurement. Times are in nanoseconds. */
    record Reading(long time, long cpuTime, long proposals, long messages) {
        private static final OperatingSystemMXBean SYSTEM = ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class);

        static Reading now(long proposals, long messages) {
            return new Reading(System.nanoTime(), SYSTEM.getProcessCpuTime(), proposals, messages);
        }
    }

    /** Returns the line that raftring-perf reads. */
    String resultLine() {
        double seconds = (closed.time - opened.time) / 1e9;
        long messages = closed.messages - opened.messages;
        var line = new StringJoiner(" ")
                .add("RESULT impl=aeron mode=load host=core")
                .add("followers=" + plan.followers())
                .add("entry_size=" + plan.entrySize())
                .add("entries_per_message=1")
                .add("msgs_per_s=" + Math.round(messages / seconds))
                .add("entries_per_s=" + Math.round(messages / seconds))
                .add("bytes_per_s=" + Math.round(messages / seconds * plan.entrySize()))
                .add("cpu_ns_per_msg=" + decimal((double) (closed.cpuTime - opened.cpuTime) / Math.max(messages, 1)))
                .add("p50_us=" + microseconds(50))
                .add("p90_us=" + microseconds(90))
                .add("p99_us=" + microseconds(99))
                .add("p999_us=" + microseconds(99.9))
                .add("max_us=" + microseconds(100))
                .add("dropped=" + dropped)
                .add("tls=false")
                .add("rate=" + plan.rate())
                .add("proposals_per_s=" + Math.round((closed.proposals - opened.proposals) / seconds))
                .add("answer_p50_us=- answer_p99_us=- late_p50_us=- late_p99_us=-")
                .add("samples=" + latencies.getTotalCount())
                .add("leader=synthetic ack_only=false");
        if (unacked > 0) {
            line.add("unacked=" + unacked);
        }
        return line.toString();
    }

    private String microseconds(double percentile) {
        return latencies.getTotalCount() == 0 ? "-" : decimal(latencies.getValueAtPercentile(percentile) / 1e3);
    }

    private static String decimal(double value) {
        return String.format(Locale.ROOT, "%.1f", value);
    }
}
