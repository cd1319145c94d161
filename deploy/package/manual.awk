# Turns the `--help` text of one command into sections of a manual page. With `-v subcommand=NAME`,
# it writes one section with that name instead.

function escaped(text) {
    gsub(/\\/, "\\\\e", text)
    gsub(/-/, "\\\\-", text)
    return "\\&" text
}

function heading(title) {
    print (subcommand ? ".SS " : ".SH ") "\"" (subcommand ? title : toupper(title)) "\""
}

function end_example() {
    if (in_example) print ".fi"
    in_example = 0
}

BEGIN { print ".SH \"" toupper(subcommand ? subcommand : "description") "\"" }

/^ *$/ { end_example(); after_blank = 1; next }

/^Usage: / {
    heading("Synopsis")
    print ".nf\n" escaped(substr($0, 8))
    in_example = 1
    next
}

/^(Commands|Arguments|Options):$/ {
    heading(substr($0, 1, length($0) - 1))
    in_list = 1
    next
}

# An entry of a list. Its description follows on the same line, or on lines that are indented further.
in_list && /^(  |      )[^ ]/ {
    sub(/^ +/, "")
    gap = index($0, "  ")
    print ".TP\n\\fB" escaped(gap ? substr($0, 1, gap - 1) : $0) "\\fR"
    $0 = gap ? substr($0, gap) : ""
    after_blank = 0
}

in_list && /^ / {
    sub(/^ +/, "")
    if (after_blank) print ".IP"
    else if (/^- /) print ".br"
    print escaped($0)
    after_blank = 0
    next
}

/^ / {
    if (!in_example) print ".nf"
    in_example = 1
    print escaped($0)
    next
}

/./ {
    end_example()
    if (after_blank) print ".PP"
    print escaped($0)
    in_list = after_blank = 0
}

END { end_example() }
