# shellcheck shell=bash
# Sourced by ../benchmark.sh: removes data that identifies the machine or its owner from the results.
#
# - C1. In every file, MAC addresses become MAC, IP addresses (except 127.x and 0.0.0.0) become ADDRESS, host names
#   become HOST, name@host becomes `SOMEBODY`, and home directories become HOME. The directories of this run become
#   REPOSITORY, TARGET and RESULTS. A version of four numbers below 256 looks like an address and is replaced too.
# - C2. All files are then searched for this machine's names and addresses. If any is found, no archive is written.
#
# The caller sets a tree with sys and proc, the repository, cargo's target directory, and the results directory.
: "${root=}" "${repository=}" "${target=}" "${work=}"

# The host's names, short and long, one per line; not such that say nothing.
host_names() {
    local name short
    name=$(cat "$root/proc/sys/kernel/hostname" 2>/dev/null || true)
    short=${name%%.*}
    for name in "$name" "$short" "${HOSTNAME:-}"; do
        case $name in '' | ? | localhost | localhost.*) ;; *) printf '%s\n' "$name" ;; esac
    done | sort -u
}

# Addresses that this machine has: of interfaces, as the kernel and `ip` know them.
own_addresses() {
    {
        cat "$root"/sys/class/net/*/address 2>/dev/null || true
        { ip -o addr 2>/dev/null || true; } | awk '{ sub("/.*", "", $4); print $4 }'
    } | grep -vE '^(127\.|::1$|00:00:00:00:00:00$|0\.0\.0\.0$|$)' | sort -u
}

# clean FILE...: C1.
clean() {
    HIDE_NAMES=$(host_names) HIDE_HOME=${HOME:-} HIDE_REPOSITORY=$repository HIDE_TARGET=$target \
        HIDE_WORK=$work perl -i -pe '
        BEGIN {
            for my $name ("WORK", "TARGET", "REPOSITORY", "HOME") {
                my $path = $ENV{"HIDE_$name"};
                my $instead = $name eq "WORK" ? "RESULTS" : $name;
                push @hide, [qr{\Q$path\E(?![-\w.])}, $instead] if $path =~ m{^/.};
            }
            push @hide, [qr{/home/[^/\s":]+}, "HOME"];
            push @hide, [qr{(?<![\w-])\Q$_\E(?![\w-])}i, "HOST"]
                for sort { length $b <=> length $a } split /\n/, $ENV{HIDE_NAMES};
            push @hide, [qr{[\w.+-]+\@(?:HOST|[\w-]+(?:\.[\w-]+)*\.[A-Za-z]{2,})(?![\w-])}, "SOMEBODY"];
            push @hide, [qr{(?<![0-9A-Fa-f:-])(?:[0-9A-Fa-f]{2}[:-]){5}[0-9A-Fa-f]{2}(?![0-9A-Fa-f:-])}, "MAC"];
            # Names of interfaces that are made of theirs.
            push @hide, [qr{\b(?:en|wl|ww)x[0-9a-f]{12}\b}, "INTERFACE"];
            my $byte = qr{(?:25[0-5]|2[0-4]\d|1?\d?\d)};
            push @hide, [qr{(?<![\d.])(?!127\.|0\.0\.0\.0)(?:$byte\.){3}$byte(?!\d|\.\d)}, "ADDRESS"];
            my $word = qr{[0-9A-Fa-f]{1,4}};
            push @hide, [qr{(?<![\w:])(?:$word:){7}$word(?![\w:])}, "ADDRESS"];
            push @hide, [qr{(?<![\w:])$word(?::$word){0,6}::(?:$word(?::$word){0,6})?(?![\w:])}, "ADDRESS"];
        }
        for my $one (@hide) { s/$one->[0]/$one->[1]/g; }
    ' "$@"
}

# personal FILE...: what is left of this machine, one finding per line (C2).
personal() {
    local word
    while IFS= read -r word; do
        grep -HniF -- "$word" "$@" || true
    done < <(own_addresses)
    while IFS= read -r word; do
        grep -HniwF -- "$word" "$@" || true
    done < <(host_names)
    for word in "${HOME:-}" "$repository" "$target" "$work"; do
        [[ $word != /?* ]] || grep -HnF -- "$word/" "$@" || true
    done
}
