# What docs/step-by-step.md and docs/keys.md say in words about keys that are created by hand.
# shellcheck shell=sh

# Scoped certificates see their directory as the whole tree.
keelfs mkdir /team-a
keelfs keys client authority team-a --path /team-a
keelfs keys client authority web --path /team-a --read-only
echo hello | keelfs write /greeting --tls team-a
keelfs read /greeting --tls web
keelfs read /team-a/greeting

# The authority is replaced. First, all machines accept both authorities.
keelfs keys create next-authority
cat authority/ca.pem next-authority/ca.pem > both.pem
cp both.pem "$KEELFS_TLS/ca.pem"
for n in 1 2 3; do
    scp both.pem keel$n:/etc/keelfs/keys/ca.pem
    ssh keel$n systemctl reload keelfs
done

# Each machine gets new keys.
for n in 1 2 3; do
    keelfs keys node next-authority next-$n
    scp -p next-$n/cert.pem next-$n/key.pem keel$n:/etc/keelfs/keys/
    ssh keel$n systemctl reload keelfs
done
keelfs keys client next-authority next-admin
export KEELFS_TLS="$PWD/next-admin"

# The old authority is removed.
for n in 1 2 3; do
    scp next-authority/ca.pem keel$n:/etc/keelfs/keys/
    ssh keel$n 'rm -f /etc/keelfs/keys/revoked.pem; systemctl reload keelfs'
done
rm -r authority && mv next-authority authority
keelfs status
