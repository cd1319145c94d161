# shellcheck shell=bash
# shellcheck disable=SC2154 # common.sh sets tools.
# The part of common.sh that identifies and runs programs of another architecture. A "machine" is a
# name as `uname -m` prints it, and an "architecture" is a name of Debian and of container images.

host_machine=$(uname -m)
# Debian's arm64 packages, each of which arm64-toolchain.sh unpacks into a directory of its name.
arm64_packages=$tools/arm64
arm64_libc=$arm64_packages/libc6-dev/usr/lib/aarch64-linux-gnu

# Reads the ELF header itself, because `make install` does not need binutils.
machine_of() { # file
    case $(od -An -tx1 -N20 "$1" | tr -d ' \n') in
        7f454c46*3e00) echo x86_64 ;;
        7f454c46*b700) echo aarch64 ;;
        *) echo "$host_machine" ;;
    esac
}

architecture_of() { # machine or architecture
    case $1 in
        x86_64) echo amd64 ;;
        aarch64) echo arm64 ;;
        "$host_machine") dpkg --print-architecture 2>/dev/null || echo "$1" ;;
        *) echo "$1" ;;
    esac
}

need_architecture() { # machine-or-architecture file…
    local wanted file found
    wanted=$(architecture_of "$1")
    for file in "${@:2}"; do
        found=$(architecture_of "$(machine_of "$file")")
        [[ $found == "$wanted" ]] || die "$file is for $found, not for $wanted"
    done
}

# Prints the command that runs a program on this machine.
emulator_of() { # file
    local machine
    machine=$(machine_of "$1")
    if [[ $machine == "$host_machine" ]]; then
        echo env
    else
        type -P "qemu-$machine" || type -P "qemu-$machine-static" || die "$1 is for $machine: install qemu-user"
    fi
}

tool_for() { # machine gcc|strip
    if [[ $1 == "$host_machine" ]]; then echo "$2"; else echo "$1-linux-gnu-$2"; fi
}

is_cross_arm64() { [[ $1 == aarch64 && $host_machine != aarch64 ]]; } # machine

# Prints the path of a library that static.sh links, or its bare name if there is none.
static_library() { # machine name
    if is_cross_arm64 "$1" && [[ -f $arm64_libc/$2 ]]; then
        echo "$arm64_libc/$2"
    else
        "$(tool_for "$1" gcc)" "-print-file-name=$2" || echo "$2"
    fi
}
