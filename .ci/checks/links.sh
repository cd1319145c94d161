#!/usr/bin/env bash
# Checks that every relative link in the tracked Markdown files leads to a tracked file or folder,
# and that its anchor exists. Headings become anchors as they do on GitHub.
set -euo pipefail
cd "$(dirname "$0")/../.."

exec perl -CSD - <<'PERL'
use strict;
use warnings;

my @files = grep { -e } split /\0/, `git ls-files -z`;
die "links: git lists no files here\n" unless @files;
my %tracked = ('' => 1);
for my $file (@files) {
    my $path = $file;
    do { $tracked{$path} = 1 } while $path =~ s{/[^/]*$}{};
}

# Keeps only the line breaks, so that line numbers stay right.
sub blank { $_[0] =~ tr/\n//cdr }

my (%anchors, @links);
for my $file (grep { /\.md$/ } @files) {
    open my $in, '<', $file or die "links: $file: $!\n";
    my $text = join '', <$in>;
    $text =~ s/^\x{FEFF}|\r//g;
    $text =~ s/^ *(`{3,}|~{3,}).*?^ *\1/blank($&)/gmse;

    my %seen;
    for my $heading ($text =~ /^#{1,6} +(.*?) *$/gm) {
        my $slug = lc($heading) =~ s/\]\([^)]*\)//gr =~ s/[^\w -]//gr =~ tr/ /-/r;
        my $earlier = $seen{$slug}++;
        $anchors{$file}{$earlier ? "$slug-$earlier" : $slug} = 1;
    }
    $anchors{$file}{$_} = 1 for $text =~ /<a (?:id|name)="([^"]+)"/g;

    $text =~ s/(`+)(?:(?!\n\n).)+?\1/blank($&)/gse;
    while ($text =~ /(?:\]\(|^\[[^\]^\n]+\]: +)([^\s)]+)/gm) {
        my ($target, $line) = ($1, 1 + length blank(substr $text, 0, pos $text));
        push @links, [$file, $line, $target] unless $target =~ /^[a-z][a-z0-9+.-]*:/i;
    }
}

my $broken = 0;
for (@links) {
    my ($file, $line, $target) = @$_;
    my ($path, $anchor) = split /#/, $target =~ s/%20/ /gr, 2;
    my @parts = $path =~ m{^/} ? () : split m{/}, $file;
    pop @parts if length $path;
    for my $part (grep { length && $_ ne '.' } split m{/}, $path) {
        if ($part eq '..' && @parts && $parts[-1] ne '..') { pop @parts }
        else { push @parts, $part }
    }
    $path = join '/', @parts;
    my $problem = !$tracked{$path} ? 'no such tracked file'
        : length $anchor && $path =~ /\.md$/ && !$anchors{$path}{$anchor} ? 'no such anchor'
        : next;
    warn "$file:$line: $target: $problem\n";
    $broken++;
}
printf "links: %d checked, %d broken\n", scalar @links, $broken;
exit($broken ? 1 : 0);
PERL
