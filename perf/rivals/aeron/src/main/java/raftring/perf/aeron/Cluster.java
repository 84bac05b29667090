package raftring.perf.aeron;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.agrona.IoUtil;

/** Starts a leader and its followers in this process. They end with it. */
final class Cluster {
    private static final Duration CONNECT_MAX = Duration.ofSeconds(30);

    private Cluster() {}

    /** Returns the leader when all followers are connected. The calling thread is then pinned to the leader's CPU. */
    static Leader start(Plan plan) throws IOException {
        var name = "raftring-perf-aeron-" + ProcessHandle.current().pid() + "-";
        var directory = Files.createTempDirectory(Path.of("/dev/shm"), name);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> delete(directory)));

        var append = new Append(plan.entrySize());
        var leader = new Leader(new Node(directory.resolve("leader")), append, plan.followers());
        int threads = Math.min(plan.cores().size() - 1, plan.followers());
        for (int thread = 0; thread < threads; thread++) {
            int cpu = plan.cores().get(1 + thread);
            var node = new Node(directory.resolve("followers-" + thread));
            var followers = new ArrayList<Follower>();
            for (int number = thread; number < plan.followers(); number += threads) {
                var follower = new Follower(number, append, node, leader.channel());
                leader.addFollower(follower.channel());
                followers.add(follower);
            }
            Thread.ofPlatform().daemon().start(() -> serve(cpu, node, followers));
        }

        Affinity.pin(plan.cores().getFirst());
        long deadline = System.nanoTime() + CONNECT_MAX.toNanos();
        while (leader.connected() < plan.followers()) {
            Failure.require(System.nanoTime() < deadline, "the followers did not connect in time");
            leader.exchange();
        }
        // All buffers are mapped now. Without their names, not even SIGKILL leaves them behind.
        delete(directory);
        return leader;
    }

    private static void serve(int cpu, Node node, List<Follower> followers) {
        Affinity.pin(cpu);
        var all = followers.toArray(Follower[]::new);
        while (true) {
            turn(node, all);
        }
    }

    /** This is a method so that the JIT compiler can replace it while the loop runs. */
    private static void turn(Node node, Follower[] followers) {
        node.work();
        for (var follower : followers) {
            follower.poll();
        }
    }

    /** After a signal, a driver may still create a file while the directory is deleted. */
    private static void delete(Path directory) {
        while (Files.exists(directory)) {
            IoUtil.delete(directory.toFile(), true);
        }
    }
}
