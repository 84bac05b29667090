"""Calls the server at HOST PORT with redis-py's default settings."""

import sys

import redis


def main() -> None:
    client = redis.Redis(sys.argv[1], int(sys.argv[2]))
    replies: list[object] = [client.set("py", 1, ex=900), client.incr("py"), client.mget("py", "missing")]
    replies.append(b"py" in client.scan_iter())
    client.close()
    if replies != [True, 2, [b"2", None], True]:
        sys.exit(f"wrong replies: {replies}")


main()
