#!/usr/bin/env bash
# Installs the programs, shell completions and manual pages.
#
#   deploy/package/install.sh PROGRAMS PREFIX
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/common.sh"
umask 022

(($# == 2)) || die "usage: install.sh PROGRAMS PREFIX"
from=$1 prefix=$2
need_programs "$from" "${all_programs[@]}"
version=$(version_of "$from")
emulator=$(emulator_of "$from/kuorum")
day=$(date -u -d "@$(source_date)" +%F)

completions=("$prefix"/share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d})
for directory in "$prefix"/{bin,share/man/man1} "${completions[@]}"; do
    if ! mkdir -p "$directory" || [[ ! -w $directory ]]; then
        die "cannot write to $directory: choose another PREFIX, such as ~/.local, or use sudo"
    fi
done

help_of() { "$emulator" "$from/$1" "${@:2}" --help; } # program subcommand…

subcommands_of() { help_of "$@" | sed -n '/^Commands:$/,/^$/s/^  \([a-z][a-z-]*\).*/\1/p' | sed '/^help$/d'; }

sections_below() { # program subcommand…
    local subcommand
    for subcommand in $(subcommands_of "$@"); do
        help_of "$@" "$subcommand" | awk -v subcommand="$* $subcommand" -f "$checkout/deploy/package/manual.awk"
        sections_below "$@" "$subcommand"
    done
}

# The page of `kuorum` only lists its commands. Any other page also describes its subcommands.
write_page() { # program [command]
    local name=$1${2:+-$2}
    {
        printf '.TH %s 1 %s "Kuorum %s"\n.ad l\n.nh\n' "${name^^}" "$day" "$version"
        printf '.SH NAME\n%s \\- %s\n' "$name" "$(help_of "$@" | sed -n 1p)"
        help_of "$@" | awk -f "$checkout/deploy/package/manual.awk"
        if [[ $name == kuorum ]]; then
            printf '.SH "SEE ALSO"\nEach command has its own page, such as\n.BR kuorum\\-topics (1).\n'
        else
            sections_below "$@"
        fi
    } >"$prefix/share/man/man1/$name.1"
}

for program in "${all_programs[@]}"; do
    if [[ $program != kuorum-server && $from/$program -ef $from/kuorum-server ]]; then
        # `install` would follow the link, and write a second copy of the server.
        ln -sf kuorum-server "$prefix/bin/$program"
    else
        install -m 755 "$from/$program" "$prefix/bin/"
    fi
    write_page "$program"
done
for command in $(subcommands_of kuorum); do write_page kuorum "$command"; done
"$emulator" "$from/kuorum" completion bash >"$prefix/share/bash-completion/completions/kuorum"
"$emulator" "$from/kuorum" completion zsh >"$prefix/share/zsh/site-functions/_kuorum"
"$emulator" "$from/kuorum" completion fish >"$prefix/share/fish/vendor_completions.d/kuorum.fish"
echo "installed Kuorum $version in $prefix"
