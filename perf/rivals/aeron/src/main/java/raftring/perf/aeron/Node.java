package raftring.perf.aeron;

import io.aeron.Aeron;
import io.aeron.ExclusivePublication;
import io.aeron.Subscription;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import java.nio.file.Path;
import org.agrona.concurrent.AgentInvoker;
import org.agrona.concurrent.NoOpLock;

/**
 * A media driver and its client, without threads: the one thread that uses them calls {@link #work}.
 * Nodes share no memory, and reach each other only over UDP.
 */
final class Node {
    /** The largest datagram that Aeron allows. */
    static final int DATAGRAM_BYTES = 65_504;

    /** The bytes that may be in flight to one receiver. */
    private static final int RECEIVER_WINDOW = 2 << 20;

    private static final int STREAM = 1;

    private final AgentInvoker driver;
    private final AgentInvoker conductor;
    private final Aeron client;

    Node(Path directory) {
        var driverSettings = new MediaDriver.Context()
                .aeronDirectoryName(directory.toString())
                .threadingMode(ThreadingMode.INVOKER)
                .mtuLength(DATAGRAM_BYTES)
                .termBufferSparseFile(false)
                .initialWindowLength(RECEIVER_WINDOW)
                .socketRcvbufLength(2 * RECEIVER_WINDOW)
                .socketSndbufLength(2 * RECEIVER_WINDOW)
                .errorHandler(Main::fail);
        driver = MediaDriver.launch(driverSettings).sharedAgentInvoker();
        var clientSettings = new Aeron.Context()
                .aeronDirectoryName(directory.toString())
                .useConductorAgentInvoker(true)
                .driverAgentInvoker(driver)
                .clientLock(NoOpLock.INSTANCE)
                .preTouchMappedMemory(true)
                .errorHandler(Main::fail);
        client = Aeron.connect(clientSettings);
        conductor = client.conductorAgentInvoker();
    }

    /** Sends and receives datagrams, without waiting. */
    void work() {
        driver.invoke();
        conductor.invoke();
    }

    /** Subscribes on a free port of the loopback interface. */
    Subscription subscribe() {
        var subscription = client.addSubscription("aeron:udp?endpoint=127.0.0.1:0", STREAM);
        while (subscription.resolvedEndpoint() == null) {
            work();
        }
        return subscription;
    }

    ExclusivePublication publish(String channel) {
        return client.addExclusivePublication(channel, STREAM);
    }

    /** Returns the channel by which a publication reaches this subscription. */
    static String channelTo(Subscription subscription) {
        return "aeron:udp?endpoint=" + subscription.resolvedEndpoint();
    }
}
