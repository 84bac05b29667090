#!/bin/sh
# Starts the Aeron baseline. build.sh copies this script beside the directory of the classes.
set -eu

files=$(readlink -f "$0").files

# The threads never sleep, so they wait for the JIT compiler (-Xbatch) instead of competing with it. Aeron's methods are compiled early,
# and apart from the load's loop, whose recompilation would otherwise pause the measurement.
# The loops allocate nothing, so a collector without background threads is enough. Without performance data the JVM writes no file.
exec java \
    --add-opens java.base/jdk.internal.misc=ALL-UNNAMED \
    --add-opens java.base/java.util.zip=ALL-UNNAMED \
    --enable-native-access=ALL-UNNAMED \
    -Xbatch \
    -XX:CompileCommand=quiet \
    -XX:CompileCommand='CompileThresholdScaling,io.aeron.*::*,0.2' \
    -XX:CompileCommand='CompileThresholdScaling,raftring.*::*,0.2' \
    -XX:CompileCommand=dontinline,raftring.perf.aeron.Node::work \
    -XX:CompileCommand=dontinline,raftring.perf.aeron.Load::turn \
    -XX:+UseSerialGC \
    -XX:-UsePerfData \
    -Xms256m \
    -Dagrona.disable.bounds.checks=true \
    -Djava.net.preferIPv4Stack=true \
    --class-path "$files/classes:$(cat "$files/libraries")" \
    raftring.perf.aeron.Main "$@"
