package raftring.perf.aeron;

import io.aeron.ExclusivePublication;
import io.aeron.Subscription;
import io.aeron.logbuffer.BufferClaim;
import io.aeron.logbuffer.FragmentHandler;
import io.aeron.logbuffer.Header;
import org.agrona.DirectBuffer;

/** Checks the appends that arrive at its own port, and acks once for each read. */
final class Follower implements FragmentHandler {
    /** An ack has the follower's number and its match index. The first ack, of index 0, says that it is connected. */
    static final int ACK_NUMBER = 0;

    static final int ACK_MATCH = 8;
    private static final int ACK_BYTES = 16;

    /** Acks are few and short, so the smallest buffers are enough. */
    private static final String ACK_SETTINGS = "|term-length=64k|mtu=4k";

    private final int number;
    private final Append append;
    private final Subscription appends;
    private final ExclusivePublication acks;
    private final BufferClaim claim = new BufferClaim();
    private long received;
    private long acked = -1;

    Follower(int number, Append append, Node node, String ackChannel) {
        this.number = number;
        this.append = append;
        appends = node.subscribe();
        acks = node.publish(ackChannel + ACK_SETTINGS);
    }

    /** Returns the channel by which the leader reaches it. */
    String channel() {
        return Node.channelTo(appends);
    }

    /** Reads all that has arrived. An ack that finds no room goes with the next call. */
    void poll() {
        appends.poll(this, Integer.MAX_VALUE);
        if (acked < received && appends.isConnected() && acks.tryClaim(ACK_BYTES, claim) > 0) {
            claim.buffer().putLong(claim.offset() + ACK_NUMBER, number);
            claim.buffer().putLong(claim.offset() + ACK_MATCH, received);
            claim.commit();
            acked = received;
        }
    }

    @Override
    public void onFragment(DirectBuffer buffer, int offset, int length, Header header) {
        if (!append.matches(buffer, offset, length, received)) {
            throw new Failure("follower " + number + " got another message in place of proposal " + received);
        }
        received++;
    }
}
