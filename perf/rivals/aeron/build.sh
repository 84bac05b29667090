#!/bin/sh
# Builds the Aeron baseline. `build.sh PROGRAM` writes a launcher to the path PROGRAM, and the classes to PROGRAM.files.
set -eu

program=$(realpath -m "${1:?give the path of the program, such as target/release/aeron}")
sources=$(dirname "$(readlink -f "$0")")

if ! command -v mvn >/dev/null; then
    echo "aeron needs Maven 3.10, but there is no mvn in the PATH" >&2
    exit 1
fi

# Maven takes seconds to find that nothing has changed.
if [ -x "$program" ] && [ -d "$program.files" ] && [ -z "$(find "$sources" -newer "$program")" ]; then
    exit 0
fi

if ! javac --release 25 --version >/dev/null 2>&1; then
    echo "aeron needs JDK 25, but the PATH has an older javac or none" >&2
    exit 1
fi

mvn --batch-mode --quiet --file "$sources/pom.xml" -Doutput="$program.files" compile
cp "$sources/launcher.sh" "$program"
