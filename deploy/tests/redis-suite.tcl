# redis-suite.sh appends this to its copy of the suite's support/server.tcl.
#
# The suite skips tests with the tag external:skip, because they need a server of their own. If OWN_SERVERS is 1, they
# run, and each of their start_server blocks gets a new cluster and a new proxy.

rename tags_acceptable tags_acceptable_externally
proc tags_acceptable {tags reason_name} {
    upvar $reason_name reason
    if {$::env(OWN_SERVERS)} {
        set tags [lsearch -all -inline -exact -not $tags external:skip]
    }
    tags_acceptable_externally $tags reason
}

# Sends the settings of a start_server block as commands.
proc apply_overrides {client overrides} {
    set users {}
    foreach {name value} $overrides {
        switch -- $name {
            dir {}
            user {lappend users $value}
            aclfile {
                set lines [split [exec cat [file join [dict get $overrides dir] $value]] \n]
                foreach line [lsearch -all -inline $lines {user *}] {
                    lappend users [string range $line 5 end]
                }
            }
            default {$client config set $name $value}
        }
    }
    foreach user $users {
        set words [regexp -all -inline {\S+} $user]
        $client acl setuser [lindex $words 0] reset {*}[lrange $words 1 end]
    }
}

proc report_error {message} {
    incr ::num_failed
    send_data_packet $::test_server_fd err "$message\n$::errorInfo"
}

rename run_external_server_test run_on_shared_cluster
proc run_external_server_test {code overrides} {
    # One of these tests derives a limit from used_memory. That is the figure which a limit applies to only if one is set.
    if {[string match */tracking.tcl $::curfile]} {
        lappend overrides maxmemory 1gb
    }
    if {"external:skip" ni $::tags} {
        tailcall run_on_shared_cluster $code $overrides
    }
    set name own[incr ::own_clusters]
    lassign [exec bash -c "start_cluster $name"] port pid
    set config [dict merge $overrides [dict create port $port]]
    lappend ::servers [dict create host $::host port $port pid $pid config $config]
    if {[catch {
        set client [redis $::host $port 0 $::tls]
        apply_overrides $client $overrides
        $client close
        reconnect
        uplevel 2 $code
    } message]} {
        report_error $message
    }
    catch {[srv 0 client] close}
    lpop ::servers
    if {[catch {exec bash -c "compare $name"} message]} {
        report_error "The digests differ: $message"
    }
    exec bash -c "stop_cluster $name"
}
