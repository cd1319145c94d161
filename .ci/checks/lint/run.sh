#!/usr/bin/env bash
# Lints the Python, shell, JavaScript, C, Go and Java files that exempt.txt does not list, and
# type-checks the Python and the web page. The linters are installed into .lint on first use. It needs
# the programs shellcheck and actionlint (for the GitHub workflow), librdkafka's headers, Go, a JDK
# and Maven.
set -euo pipefail
cd "$(dirname "$0")/../../.."
config=.ci/checks/lint
tools=.lint

# Where .ci/run has it installed.
PATH=$PATH:$(realpath -m "${CARGO_TARGET_DIR:-target}/tools/actionlint/bin")
for program in shellcheck actionlint; do
    command -v $program >/dev/null || { echo "lint: install $program first" >&2; exit 1; }
done
if ! cat $config/{requirements.txt,package.json} | cmp -s - $tools/installed; then
    rm -rf $tools
    python3 -m venv $tools
    $tools/bin/pip install -q --disable-pip-version-check -r $config/requirements.txt
    cp $config/package.json $tools/
    npm install --prefix $tools --silent --no-package-lock --no-fund --no-audit
    cat $config/{requirements.txt,package.json} >$tools/installed
fi

files() {
    git ls-files --cached --others --exclude-standard "$@" | grep -vxFf $config/exempt.txt
}

files '.github/workflows/*' | xargs actionlint
files '*.sh' ':(glob).ci/*' | xargs shellcheck --external-sources
files '*.py' | xargs $tools/bin/ruff check --quiet --no-cache --config $config/ruff.toml
# Scripts import their neighbours by bare name, so each directory is checked by itself.
for directory in $(files '*.py' | xargs dirname | sort -u); do
    files ":(glob)$directory/*.py" | xargs $tools/bin/mypy --config-file $config/mypy.ini
done
files '*.js' | NODE_PATH=$tools/node_modules xargs $tools/node_modules/.bin/eslint \
    --config $config/eslint.config.js
$tools/node_modules/.bin/tsc --project $config
files {controller,chaos-tests}/page/'*'.{js,ts,css} |
    xargs $tools/node_modules/.bin/prettier --config $config/prettier.json --log-level warn --check

files '*.c' | xargs gcc -std=gnu23 -fsyntax-only -Wall -Wextra -Werror
# These need large downloads, so their install.sh lints them.
others=':!chaos-tests/packages/modules'
for module in $(files '*/go.mod' "$others" | xargs dirname); do
    (cd "$module" && go vet ./...)
done
chaos-tests/conformance/install.sh streams system-tests
# The jars' manifests and annotations name optional libraries, which `path` and `classfile` report.
files '*.java' "$others" |
    xargs javac --release 25 -Xlint:all,-path,-classfile -Werror -proc:none -d $tools/classes \
        -cp "${CONFORMANCE_DIR:-.conformance}/programs-jars/*:${CONFORMANCE_DIR:-.conformance}/system-tests-jars/*"
