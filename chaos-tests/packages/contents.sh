# shellcheck shell=bash
# What installed.sh and arm64.sh do with the files of a package or an image.

# Every ELF file must be for this machine, and any other executable must be a script.
check_executables() { # what directory machine
    local file header alignment count=0
    local -A names=([x86_64]=X86-64 [aarch64]=AArch64)
    while IFS= read -rd '' file; do
        if ! header=$(LC_ALL=C readelf --wide --file-header --program-headers "$file" 2>/dev/null); then
            [[ ! -x $file || $(head -c 2 "$file") == '#!' ]] || die "$1: $file is neither a program nor a script"
            continue
        fi
        grep -q "Machine:.*${names[$3]:-}" <<<"$header" || die "$1: $file is not for $3"
        count=$((count + 1))
        [[ $3 == aarch64 ]] || continue
        while read -r alignment; do
            ((alignment >= 65536)) || die "$1: $file would not load on a kernel with 64 KiB pages"
        done < <(awk '$1 == "LOAD" { print $NF }' <<<"$header")
    done < <(find "$2" -type f -print0)
    ((count >= 2)) || die "$1: the programs are missing"
    echo "$1: all $count programs are for $3"
}

check_notices() { # what documents-directory further-component…
    local name crates
    wants_notices || { echo "$1: built without licences, so they are not checked"; return; }
    mapfile -t crates < <(awk '!/^#/ { print $1 }' "$2/dependencies.txt")
    ((${#crates[@]} > 0)) || die "$1: dependencies.txt names no crate"
    for name in glibc gcc rust-std openssl-src "${@:3}" "${crates[@]}"; do
        grep -qF "\"name\": \"$name\"" "$2/sbom.cdx.json" || die "$1: the bill of materials lacks $name"
        grep -q "^$name [0-9][^ ]*$" "$2/licenses/texts.txt" || die "$1: the licence of $name is missing"
    done
    grep -q 'GNU LESSER GENERAL PUBLIC LICENSE' "$2/licenses/texts.txt" || die "$1: the LGPL is missing"
    echo "$1: every dependency has a licence text, and is in the bill of materials"
}

# Prints a directory from which the programs run on this machine. For another architecture, it has
# scripts that start qemu-user, so that nothing has to be registered with the kernel.
runnable() { # bin-directory scratch-directory
    local emulator scripts program
    emulator=$(emulator_of "$1/kuorum") || return
    [[ $emulator != env ]] || { echo "$1"; return; }
    scripts=$(mktemp -d -p "$2")
    for program in "$1"/kuorum{,-server,-broker,-controller}; do
        if [[ $program == */kuorum ]]; then
            # Without a server beside it, `kuorum dev` executes the script on the PATH.
            install -D "$program" "$scripts/alone/kuorum"
            program=$scripts/alone/kuorum
        fi
        printf '#!/bin/bash\nexec %q %q "$@"\n' "$emulator" "$program" | install /dev/stdin "$scripts/${program##*/}"
    done
    echo "$scripts"
}
