#!/bin/sh
# shellcheck disable=SC2154  # udhcpc sets the variables
# udhcpc calls this when a lease begins, is renewed or ends. network.rs reads the line that it prints.

read -r before 2>/dev/null <"/run/lease-$interface"
case $1 in
bound | renew) now="$ip/${mask:-24} $router $staticroutes $mtu." ;;
deconfig) now='' && ip link set "$interface" up ;;
*) exit ;;
esac

# A renewal that changes nothing must not disturb the traffic.
if [ "$now" != "$before" ]; then
    echo "$now" >"/run/lease-$interface"
    [ -z "$before" ] || ip address del "${before%% *}" dev "$interface"
    [ -n "$now" ] || exit
    [ -z "$mtu" ] || ip link set "$interface" mtu "$mtu"
    ip address add "${now%% *}" broadcast + dev "$interface"
    # Classless routes replace the router (RFC 3442).
    # shellcheck disable=SC2086  # pairs of destination and gateway
    set -- ${staticroutes:-${router:+default ${router%% *}}}
    while [ $# -ge 2 ]; do
        ip route add "$1" via "$2" dev "$interface" metric "${interface#eth}"
        shift 2
    done
fi
[ -z "$now" ] || echo "$ip|$dns|${search:-$domain}"
