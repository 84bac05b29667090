package raftring.perf.aeron;

import io.aeron.protocol.DataHeaderFlyweight;
import org.agrona.DirectBuffer;
import org.agrona.MutableDirectBuffer;

/** The message of one proposal: its index, the term, the commit index, and the data of one entry. */
final class Append {
    private static final int INDEX = 0;
    private static final int TERM = 8;
    private static final int COMMIT = 16;
    private static final int DATA = 24;

    /** A message is written in place, so it must fit into one datagram. */
    static final int ENTRY_SIZE_MAX = Node.DATAGRAM_BYTES - DataHeaderFlyweight.HEADER_LENGTH - DATA;

    private static final long ONLY_TERM = 1;

    private final byte[] data;

    Append(int entrySize) {
        data = new byte[entrySize];
        for (int at = 0; at < entrySize; at++) {
            data[at] = (byte) (at * 31 + 7);
        }
    }

    int length() {
        return DATA + data.length;
    }

    void write(MutableDirectBuffer buffer, int offset, long index, long commit) {
        buffer.putLong(offset + INDEX, index);
        buffer.putLong(offset + TERM, ONLY_TERM);
        buffer.putLong(offset + COMMIT, commit);
        buffer.putBytes(offset + DATA, data);
    }

    /** Checks the length and the index of a received message, and the first byte of its entry. */
    boolean matches(DirectBuffer buffer, int offset, int length, long index) {
        return length == length()
                && buffer.getLong(offset + INDEX) == index
                && (data.length == 0 || buffer.getByte(offset + DATA) == data[0]);
    }
}
