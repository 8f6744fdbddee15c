# shellcheck shell=sh
# Chooses the packages of the PostgreSQL images. The Containerfiles source it, with their build arguments as variables.

# These releases must not change in a rebuild. TimescaleDB and AGE run only with the SQL objects of their own release,
# and on 18, pg_partman stops its maintenance if its library is newer. NAME=VERSION in PACKAGES overrides an entry.
PINS="postgresql-17-timescaledb=2.19.3 postgresql-17-age=1.5.0
    postgresql-18-timescaledb=2.31.0 postgresql-18-age=1.8.0 postgresql-18-partman=5.5.0"
if [ "${PACKAGE_SOURCE:-}" = pgdg ]; then
    PINS="$PINS postgresql-17-partman=5.5.0"  # An upgrade to 18 must not go back to an older release.
fi

# dev/containers/images.py finds the message by its prefix.
fail() {
    echo "PACKAGES: $*" >&2
    exit 1
}

# Print the extension packages of a major version.
extension_packages() {
    for extension in age cron hypopg partman pg-qualstats pgaudit pglogical pgvector timescaledb; do
        echo "postgresql-$1-$extension"
    done
}

# Print the version to which a package is pinned, if any.
pinned_version() {
    for pin in ${PACKAGES:-} $PINS; do
        case $pin in "$1"=*) echo "${pin#*=}"; return;; esac
    done
}

# Fail if a package file has another release than its pin. Usage: require_pinned FILE ADVICE
require_pinned() {
    package=$(dpkg-deb --field "$1" Package)
    found=$(dpkg-deb --field "$1" Version)
    version=$(pinned_version "$package")
    case $found in
        "$version"*) ;;
        *) fail "$package is now $found, which breaks databases that have $version; $2." \
            "If no database has it, add PACKAGES=$package=${found%%[-+~]*}";;
    esac
}

# Download the pinned ones of these packages into /tmp/pinned, and set $missing to those that apt's sources lack.
download_pinned() {
    mkdir -p /tmp/pinned
    missing=
    for package; do
        version=$(pinned_version "$package")
        if [ -n "$version" ] && ! ls /tmp/pinned/"$package"_*.deb > /dev/null 2>&1; then
            (cd /tmp/pinned && apt-get download -qq "$package=$version*") || missing="$missing $package=$version"
        fi
    done
}

# Add the PostgreSQL project's repository (PGDG) for this shell only. Debian's packages provide its signing key.
use_pgdg() {
    mkdir -p /tmp/pgdg/sources
    (cd /tmp/pgdg && apt-get download -qq postgresql-common postgresql-client-common)
    for file in /tmp/pgdg/*.deb; do dpkg-deb --extract "$file" /tmp/pgdg; done
    cp /tmp/pgdg/usr/share/postgresql-common/pgdg/apt.postgresql.org.asc /tmp/pgdg/key.asc
    if [ -n "${PGDG_KEY:-}" ]; then echo "$PGDG_KEY" | base64 --decode > /tmp/pgdg/key.asc; fi
    parts=
    eval "$(apt-config shell parts Dir::Etc::SourceParts/d)"
    if [ -d "$parts" ]; then cp -r "$parts/." /tmp/pgdg/sources; fi
    # The pooler is tested with Debian's PgBouncer. The archive also holds beta releases, and serves only the pins.
    printf 'Package: %s\nPin: release n=%s\nPin-Priority: -1\n\n' pgbouncer trixie-pgdg '*' trixie-pgdg-archive \
        > /tmp/pgdg/preferences
    echo 'Dir::Etc::SourceParts "/tmp/pgdg/sources"; Dir::Etc::Preferences "/tmp/pgdg/preferences";' |
        cat "${APT_CONFIG:-/dev/null}" - > /tmp/pgdg/apt.conf
    export APT_CONFIG=/tmp/pgdg/apt.conf
    add_pgdg_suite https://apt.postgresql.org/pub/repos/apt trixie-pgdg
}

add_pgdg_suite() {
    echo "deb [signed-by=/tmp/pgdg/key.asc] ${PGDG_MIRROR:-$1} $2 main" >> /tmp/pgdg/sources/pgdg.list
    apt-get update -q --error-on=any ||
        fail "apt cannot reach or verify $2 at ${PGDG_MIRROR:-$1}; check MATRIARCH_PGDG_MIRROR and MATRIARCH_PGDG_KEY"
}

# Keep the SQL scripts of Debian 13's extensions, so that a Database can still ask for their versions.
keep_debian_scripts() (
    mkdir /tmp/scripts
    cd /tmp/scripts || exit
    # shellcheck disable=SC2046  # a list of names
    apt-get download -qq $(extension_packages 17 | grep -v -e '-age$' -e '-timescaledb$')
    for file in *.deb; do
        dpkg-deb --fsys-tarfile "$file" | tar --extract --directory / --wildcards './usr/share/postgresql/*.sql'
    done
)

# Upgrade the system, and install these packages and PACKAGES from PACKAGE_SOURCE. apt may not work afterwards.
install_packages() {
    extra=
    set -f
    for entry in $PACKAGES; do
        case ${entry%=*} in [!a-z0-9]* | *[!a-z0-9.+-]* | *-) fail "'$entry' is not a package name";; esac
        extra="$extra ${entry%=*}"
        set -- "$@" "${entry%=*}"
    done
    set +f
    download_pinned "$@"  # Debian's build comes first, because it still gets security fixes.
    case $PACKAGE_SOURCE in
        debian) ;;
        pgdg)
            keep_debian_scripts
            use_pgdg
            download_pinned "$@"
            if [ -n "$missing" ]; then
                add_pgdg_suite https://apt-archive.postgresql.org/pub/repos/apt trixie-pgdg-archive
                download_pinned "$@"
            fi;;
        *) fail "PACKAGE_SOURCE is '$PACKAGE_SOURCE'; set it to debian or pgdg";;
    esac
    [ -z "$missing" ] || fail "the source $PACKAGE_SOURCE lacks$missing; see docs/cluster/versions.md"
    for name in $extra; do
        apt-get install -qq --simulate --no-install-recommends -o APT::Cmd::Pattern-Only=true "$name" > /dev/null ||
            fail "apt cannot install '$name'; check that the source $PACKAGE_SOURCE has it for Debian 13"
    done
    apt-get upgrade -yq -o Dpkg::Options::=--force-unsafe-io
    apt-get install -yq -o Dpkg::Options::=--force-unsafe-io --no-install-recommends "$@"
    # A server package can declare that it breaks older extension packages. The start check tries them instead.
    dpkg --install --force-breaks --force-depends --force-unsafe-io /tmp/pinned/*.deb
    rm -rf /tmp/pinned /tmp/pgdg /tmp/scripts
}
