#!/usr/bin/env bash
# Writes an archive, a Debian package, a list of dependencies, a bill of materials and their
# checksums, for the architecture of the programs.
#
#   deploy/package/dist.sh PROGRAMS OUTPUT
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/common.sh"
umask 022

(($# == 2)) || die "usage: dist.sh PROGRAMS OUTPUT"
from=$1 output=$2
need dpkg-deb dpkg
need cargo Rust
need_programs "$from" "${all_programs[@]}"
need_static "use those of 'make static'" "${all_programs[@]/#/$from/}"
machine=$(machine_of "$from/kuorum")
need_architecture "${ARCH:-$machine}" "${all_programs[@]/#/$from/}"
version=$(version_of "$from")
architecture=$(architecture_of "$machine")
name=kuorum-$version-$machine-linux
package=kuorum_${version}_$architecture.deb
SOURCE_DATE_EPOCH=$(source_date)
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$output"

# The archive has the layout of a PREFIX.
tree=$work/$name
documents=$tree/share/doc/kuorum
"$checkout/deploy/package/install.sh" "$from" "$tree" >/dev/null
install -D -m 644 -t "$documents" "$checkout"/{LICENSE,README.md,CHANGELOG.md,SECURITY.md}
tar -C "$checkout" -c --exclude='.*' --mode=u=rwX,go=rX docs | tar -xC "$documents" --touch --no-same-owner
install -D -m 644 -t "$documents/systemd" "$checkout"/deploy/systemd/*.service
# The manual links to this path.
install -D -m 644 -t "$documents/deploy/monitoring" "$checkout"/deploy/monitoring/{alerts.yml,grafana.json}
write_notices kuorum "$from" "$documents"
! wants_notices || cp "$documents/sbom.cdx.json" "$output/$name.cdx.json"
cp "$documents/dependencies.txt" "$output/$name.dependencies.txt"
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$name" |
    gzip -n >"$output/$name.tar.gz"

root=$work/package
mkdir -p "$root"/{DEBIAN,etc/kuorum,lib/systemd/system}
mv "$tree" "$root/usr"
documents=$root/usr/share/doc/kuorum
mv "$documents/LICENSE" "$documents/copyright"
mv "$documents"/systemd/* "$root/lib/systemd/system"
rmdir "$documents/systemd"
sed -i 's|/usr/local/bin/|/usr/bin/|' "$root"/lib/systemd/system/*
# Debian's zsh looks for the completions of packages under this name.
mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
gzip -9n "$root"/usr/share/man/man1/*
install -m 755 "$checkout"/deploy/package/debian/{postinst,prerm,postrm} "$root/DEBIAN"
sed -e "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@SIZE@/$(du -sk --apparent-size "$root" | cut -f1)/" \
    "$checkout/deploy/package/debian/control" >"$root/DEBIAN/control"
(cd "$root" && find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)
dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$output/$package" >/dev/null

cd "$output"
# The other architecture's files may be here too.
sha256sum "kuorum-$version"-*-linux.* "kuorum_$version"_*.deb >SHA256SUMS
du -h "$PWD"/{"$name".*,"$package",SHA256SUMS}
