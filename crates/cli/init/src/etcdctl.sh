# shellcheck shell=sh
# etcdctl refuses a flag whose variable is set too. This sets only the variables whose flags are missing, and logs in only to this cluster.
unalias etcdctl 2>/dev/null || :
etcdctl() (
    endpoints=${ETCDCTL_ENDPOINTS:-$ALTHING_ENDPOINTS} login=${ALTHING_USER:+$ALTHING_USER:${ALTHING_PASSWORD:-}} previous=
    export ETCDCTL_ENDPOINTS="$endpoints"
    for word; do
        [ "$previous" != --endpoints ] || endpoints=$word
        case $word in
        --) break ;;
        --endpoints | --endpoints=*) endpoints=${word#*=} && unset ETCDCTL_ENDPOINTS ;;
        --cacert | --cacert=*) unset ETCDCTL_CACERT ;;
        --user | --user=* | --password | --password=* | --cert | --cert=*) login= ;;
        esac
        previous=$word
    done
    case ,$ALTHING_ENDPOINTS, in
    *,"$endpoints",*) [ -z "$login" ] || export ETCDCTL_USER="${ETCDCTL_USER:-$login}" ;;
    esac
    command etcdctl "$@"
)
