package raftring.perf.aeron;

/** An error whose message is enough for the user. */
final class Failure extends RuntimeException {
    private static final long serialVersionUID = 1;

    Failure(String message) {
        super(message);
    }

    /** Fails with this message unless the condition holds. */
    static void require(boolean condition, String message) {
        if (!condition) {
            throw new Failure(message);
        }
    }
}
