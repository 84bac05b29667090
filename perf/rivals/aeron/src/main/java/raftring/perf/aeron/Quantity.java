package raftring.perf.aeron;

import java.math.BigDecimal;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;

/** Parses numbers with the units of raftring-perf's flags. */
final class Quantity {
    private static final Pattern NUMBER_AND_UNIT = Pattern.compile("(\\d+(?:\\.\\d+)?) *([a-z]*)");

    private static final Map<String, Long> COUNTS = Map.of("", 1L, "k", 1_000L, "m", 1_000_000L);

    private static final Map<String, Long> SIZES = Map.of(
            "", 1L,
            "b", 1L,
            "k", 1L << 10,
            "kib", 1L << 10,
            "kb", 1_000L,
            "m", 1L << 20,
            "mib", 1L << 20,
            "mb", 1_000_000L);

    private static final Map<String, Long> NANOSECONDS = Map.of(
            "ns", 1L,
            "us", 1_000L,
            "ms", 1_000_000L,
            "s", 1_000_000_000L,
            "min", 60_000_000_000L);

    private Quantity() {}

    static long count(String text) {
        return parse(text, COUNTS, "a number: write one such as 1024 or 4k");
    }

    static long size(String text) {
        return parse(text, SIZES, "a size: write one such as 4096 or 4KiB");
    }

    static long nanoseconds(String text) {
        return text.equals("0") ? 0 : parse(text, NANOSECONDS, "a duration: write one such as 300ms or 4s");
    }

    private static long parse(String text, Map<String, Long> units, String wanted) {
        var parts = NUMBER_AND_UNIT.matcher(text.strip().toLowerCase(Locale.ROOT).replace("_", ""));
        Failure.require(parts.matches() && units.containsKey(parts.group(2)), "\"" + text + "\" is not " + wanted);
        var value = new BigDecimal(parts.group(1)).multiply(BigDecimal.valueOf(units.get(parts.group(2))));
        Failure.require(value.toBigInteger().bitLength() < Long.SIZE - 2, "\"" + text + "\" is too large");
        return value.longValue();
    }
}
