#!/usr/bin/env bash
# Takes the place of rustdoc, and writes the public items as JSON.
# Only rustdoc gets RUSTC_BOOTSTRAP. If cargo had it, most dependencies would be built again.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json --cap-lints allow
