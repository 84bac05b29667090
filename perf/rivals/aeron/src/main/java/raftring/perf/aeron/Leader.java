package raftring.perf.aeron;

import io.aeron.ExclusivePublication;
import io.aeron.Subscription;
import io.aeron.logbuffer.BufferClaim;
import io.aeron.logbuffer.FragmentHandler;
import io.aeron.logbuffer.Header;
import org.agrona.DirectBuffer;

/** Publishes each proposal once, to all followers, and reads their acks. */
final class Leader implements FragmentHandler {
    /** The driver sends each datagram to every destination, at the pace of the slowest. Half a term is the receiver's window. */
    private static final String APPENDS = "aeron:udp?control-mode=manual|fc=min|term-length=4m";

    private final Node node;
    private final Append append;
    private final ExclusivePublication appends;
    private final Subscription acks;
    private final BufferClaim claim = new BufferClaim();
    private final Matches matches;
    private int connected;
    private long next;

    Leader(Node node, Append append, int followers) {
        this.node = node;
        this.append = append;
        appends = node.publish(APPENDS);
        acks = node.subscribe();
        matches = new Matches(followers);
    }

    /** Returns the channel by which the followers reach it. */
    String channel() {
        return Node.channelTo(acks);
    }

    void addFollower(String channel) {
        appends.addDestination(channel);
    }

    /** Returns the number of followers that are ready for the first proposal. */
    int connected() {
        return connected;
    }

    /** Returns the number of proposals so far. */
    long next() {
        return next;
    }

    Matches matches() {
        return matches;
    }

    /** Publishes the proposals before {@code end}, as far as Aeron has room for them. */
    void propose(long end) {
        long commit = matches.quorum();
        while (next < end && appends.tryClaim(append.length(), claim) > 0) {
            append.write(claim.buffer(), claim.offset(), next, commit);
            claim.commit();
            next++;
        }
    }

    /** Lets the driver send and receive, and reads the acks that have arrived. */
    void exchange() {
        node.work();
        acks.poll(this, Integer.MAX_VALUE);
    }

    @Override
    public void onFragment(DirectBuffer buffer, int offset, int length, Header header) {
        long match = buffer.getLong(offset + Follower.ACK_MATCH);
        if (match == 0) {
            connected++;
        } else {
            matches.advance((int) buffer.getLong(offset + Follower.ACK_NUMBER), match);
        }
    }
}
