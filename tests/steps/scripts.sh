# Lints of shell files, Python files, C files and workflows, and the tests of Python files.

python_version=3.15

# These are older than the lints, and are not checked. Add none.
unchecked_scripts=(
    .ci/run
    member/service/run.sh
    member/faults/run.sh
    tests/run.sh
    tests/steps/{builds,etcd,packages,releases,tests,tools}.sh
)

# scripts <extension> <pattern>: prints the files with that extension, or whose `#!` line matches. Uncommitted files count.
scripts() {
    local file
    git -c core.quotePath=false ls-files --cached --others --exclude-standard -- "${unchecked_scripts[@]/#/:!}" |
        while read -r file; do
            [[ -f $file && ! -L $file ]] || continue
            if [[ $file = *.$1 ]] || { [ -x "$file" ] && head -n 1 "$file" | grep -Eq "^#!.*[/ ]$2( |$)"; }; then
                echo "$file"
            fi
        done
}

lint_shell() {
    local file status=0
    for file; do
        case $file in
        # tests/run.sh sources these, and they share its variables.
        tests/steps/*) shellcheck --shell=bash --exclude=SC2034,SC2154 "$file" ;;
        *) shellcheck --external-sources "$file" ;;
        esac || status=1
    done
    return $status
}

lint_python() {
    local programs=$target/tools/lints/bin file status=0
    local mypy=("$programs/mypy" --python-version "$python_version" --strict --ignore-missing-imports --cache-dir "$target/mypy")
    "$programs/ruff" check --target-version "py${python_version/./}" --no-cache "$@" || status=1
    for file; do
        case /$file in
        */tests/* | */test_*.py | *_test.py) ;;
        # One at a time, because two scripts may have the same name.
        *) "${mypy[@]}" "$file" || status=1 ;;
        esac
    done
    return $status
}

step_scripts() (
    local shell python
    if ! git rev-parse --is-inside-work-tree >/dev/null; then
        skip "lints of scripts: this is not a git checkout"
        return
    fi
    mapfile -t shell < <(scripts sh '(ba|da)?sh')
    mapfile -t python < <(scripts py 'python[0-9.]*')
    if conda_program shellcheck 0.11.0 || need shellcheck shellcheck; then
        step "shellcheck" lint_shell "${shell[@]}"
    else
        skip "lints of shell files: no shellcheck (Debian: apt-get install shellcheck)"
    fi
    if conda_program actionlint 1.7.12 || command -v actionlint >/dev/null; then
        step "actionlint" actionlint
    else
        skip "lints of workflows: no actionlint (conda-forge has it)"
    fi
    if install_c_compiler; then
        step "C files" cc -std=c23 -Wall -Wextra -Werror -fsyntax-only perf/slow_sync.c member/faults/disk.c
    else
        skip "lints of C files: no compiler for C23, such as GCC 16"
    fi
    [ "${#python[@]}" != 0 ] || return 0
    if from_pypi lints ruff==0.17.9 mypy==2.5.0; then
        step "ruff and mypy" lint_python "${python[@]}"
    else
        skip "lints of Python files: ruff and mypy cannot be installed (Debian: apt-get install python3-venv)"
    fi
)
