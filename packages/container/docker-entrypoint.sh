#!/bin/sh
# The image's entrypoint. It follows the conventions of Consul's image, and those of the bare image where /usher/data is used.
set -euf

data_dir=${CONSUL_DATA_DIR:-/consul/data}
config_dir=${CONSUL_CONFIG_DIR:-/consul/config}

has_content() {
  [ -n "$(ls -A "$1" 2>/dev/null)" ]
}

# Whether a directory is a mount other than an anonymous volume, whose name is 64 hexadecimal digits.
is_mounted() {
  awk -v path="$1" '$5 == path { print $4 }' /proc/self/mountinfo | grep -Evq '/[0-9a-f]{64}(/_data)?$'
}

# Prints whose data directory the user has provided: usher, consul or none. In a sandbox both look mounted.
find_volume() {
  if [ -n "${CONSUL_DATA_DIR:-}" ]; then
    echo consul
  elif has_content /usher/data; then
    echo usher
  elif has_content /consul/data; then
    echo consul
  elif is_mounted /usher/data; then
    if is_mounted /consul/data; then echo none; else echo usher; fi
  elif is_mounted /consul/data; then
    echo consul
  else
    echo none
  fi
}

is_dev_agent() {
  for argument; do
    case $argument in -dev | --dev | -dev=true | --dev=true) return 0 ;; esac
  done
  return 1
}

is_ipv6_only() {
  [ -z "$(ip -4 -o address show scope global 2>/dev/null)" ] && [ -n "$(ip -6 -o address show scope global 2>/dev/null)" ]
}

# Whether the variables describe a member of a cluster, whose data must not be in memory.
is_cluster_member() {
  [ -n "${USHER_LOCAL_CONFIG:-}" ] ||
    printf %s "${CONSUL_LOCAL_CONFIG:-}" | grep -Eq '"(bootstrap_expect|bootstrap|[a-z]+_join)"'
}

# Sets USHER_USER. The agent changes to that user itself, or to the owner of its data directory.
choose_user() {
  [ "${USHER_USER:-}" = usher ] && [ "$(id -u)" = 0 ] || return 0
  if [ -n "${CONSUL_DISABLE_PERM_MGMT+set}" ]; then
    USHER_USER=root
  elif [ -n "${CONSUL_UID:-}${CONSUL_GID:-}" ]; then
    USHER_USER=${CONSUL_UID:-100}:${CONSUL_GID:-1000}
    [ ! -d "$data_dir" ] || chown "$USHER_USER" "$data_dir" || :
  elif [ "$volume" = consul ] || { [ "$volume" = none ] && has_content "$config_dir"; }; then
    USHER_USER=consul:consul
  fi
  # A reload reads the directory without root's privileges.
  if [ -n "$(find "$config_dir" -maxdepth 0 -user root ! -perm -005 2>/dev/null)" ]; then
    chown "$USHER_USER" "$config_dir" || :
  fi
}

run_agent() {
  defaults=
  if is_ipv6_only; then
    defaults='"bind_addr": "::"'
    for argument; do
      shift
      case ${previous:-}=$argument in
        *=-client=0.0.0.0 | *=--client=0.0.0.0) set -- "$@" -client=:: ;;
        -client=0.0.0.0 | --client=0.0.0.0) set -- "$@" :: ;;
        *) set -- "$@" "$argument" ;;
      esac
      previous=$argument
    done
  fi

  # shellcheck disable=SC2086 # Both variables hold whole flags.
  set -- ${CONSUL_BIND:-} ${CONSUL_CLIENT:-} "$@"
  if ! is_dev_agent "$@"; then
    case $volume in
      # As in Consul's image, it overrides the files.
      consul) set -- "-data-dir=$data_dir" "$@" ;;
      usher) defaults=${defaults:+$defaults, }'"data_dir": "/usher/data"' ;;
      none) defaults=${defaults:+$defaults, }'"data_dir": "/consul/data"' ;;
    esac
  fi
  export USHER_DEFAULT_CONFIG="${USHER_DEFAULT_CONFIG:-{$defaults\}}"

  # Consul's image writes the variable to this file. One that it has left would add outdated settings.
  if [ -n "${CONSUL_LOCAL_CONFIG:-}" ] && [ -f "$config_dir/local.json" ] && [ -w "$config_dir/local.json" ]; then
    printf '%s\n' "$CONSUL_LOCAL_CONFIG" >"$config_dir/local.json"
    unset CONSUL_LOCAL_CONFIG
  fi
  if has_content "$config_dir"; then echo "==> Reading the configuration in $config_dir" >&2; fi
  choose_user
  # A volume at /consul hides the directory.
  if [ -e "$config_dir" ] || [ -n "${CONSUL_CONFIG_DIR:-}" ]; then set -- "-config-dir=$config_dir" "$@"; fi
  exec usher agent "$@"
}

volume=$(find_volume)
if [ $# = 0 ]; then
  if [ "$volume" = consul ] && is_cluster_member; then
    set -- agent -client=0.0.0.0
  elif [ "$volume" = usher ] || is_cluster_member; then
    set -- agent -data-dir=/usher/data -client=0.0.0.0
  else
    set -- agent -dev -client=::
  fi
fi

case $1 in
  agent)
    shift
    run_agent "$@"
    ;;
  consul | usher)
    if [ "${2:-}" = agent ]; then choose_user; fi
    exec "$@"
    ;;
  -*) exec usher "$@" ;;
esac
# Some words, such as `watch`, are both a program and a command of Usher.
if command -v "$1" >/dev/null && ! usher "$1" -help >/dev/null 2>&1; then exec "$@"; fi
exec usher "$@"
