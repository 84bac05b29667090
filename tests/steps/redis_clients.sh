# The usual clients of Redis, with their default settings, against the Redis example.

redis_clients=member/examples/redis/tests/clients

step_redis_clients() {
    if ! install_redis_clients; then
        skip "the clients of Redis: they need redis-cli, python3-venv, npm and Go"
    elif build_tests && build_unpublished; then
        step "clients of Redis" run_redis_clients
    fi
}

install_redis_clients() {
    local directory=$target/tools/redis-clients
    need redis-cli redis-tools && need npm npm && install_go && from_pypi redis-clients redis==8.2.1 &&
        npm install --silent --prefix "$directory" ioredis@6.2 redis@6.4 &&
        go build -C "$redis_clients/go" -o "$directory/go-client"
}

run_redis_clients() (
    local directory=$target/tools/redis-clients host=127.0.6.1 port=6379 data
    data=$(mktemp -d)
    KV_CLUSTER=clients KV_DIR=$data KV_URL=http://$host:2380 KV_MEMBERS=http://$host:2380 KV_SHARDS=4 \
        KV_CLIENT_LISTEN=$host:$port "$target/debug/raftring-redis" &
    trap 'kill $!; wait; rm -rf "$data"' EXIT
    "$target/debug/raftring-ctl" --endpoints "http://$host:2380" wait --ready --timeout 2m &&
        "$directory/bin/python" "$redis_clients/redis_py.py" $host $port &&
        NODE_PATH=$directory/node_modules timeout 120 node "$redis_clients/node.js" $host $port &&
        "$directory/go-client" $host $port &&
        printf 'SET pipe 1\r\nINCR pipe\r\n' | redis-cli -h $host -p $port --pipe &&
        [ "$(redis-cli -h $host -p $port GET pipe)" = 2 ]
)
