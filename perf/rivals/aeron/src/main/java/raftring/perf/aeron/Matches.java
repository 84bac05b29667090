package raftring.perf.aeron;

import java.util.Arrays;

/** The match index of each follower, which is the number of proposals that it has acked. */
final class Matches {
    private final long[] ofFollower;
    private final long[] ascending;
    private long sum;

    Matches(int followers) {
        ofFollower = new long[followers];
        ascending = new long[followers];
    }

    void advance(int follower, long match) {
        long before = ofFollower[follower];
        int from = Arrays.binarySearch(ascending, before);
        int found = Arrays.binarySearch(ascending, from + 1, ascending.length, match);
        int to = found >= 0 ? found : -found - 2;
        System.arraycopy(ascending, from + 1, ascending, from, to - from);
        ascending[to] = match;
        ofFollower[follower] = match;
        sum += match - before;
    }

    /** Returns the proposals that a majority has, including the leader. */
    long quorum() {
        return ascending[ascending.length / 2];
    }

    long slowest() {
        return ascending[0];
    }

    long sum() {
        return sum;
    }
}
