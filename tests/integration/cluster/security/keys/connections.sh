# An open connection ends when the node no longer trusts the client's authority, and when the client's certificate expires.
# needs: mounts openssl

node_keys=cluster/keys/node-1
node=$(cat cluster/node-1.pid)
echo "tls = \"$PWD/$node_keys\"" >node.toml

# The node gets keys of a new authority. A mount with old keys works while both authorities are trusted.
keelfs keys client cluster/keys/authority laptop
keelfs keys create next
keelfs keys node next new
cat cluster/keys/authority/ca.pem next/ca.pem | tee laptop/ca.pem >"$node_keys/ca.pem"
mounted old "$NODE1" --tls laptop -o soft,timeout=5s
cp new/cert.pem new/key.pem "$node_keys"
keelfs reload --config node.toml "$node"
echo x >old/file

# The node trusts only the new authority.
cp next/ca.pem "$node_keys"
keelfs reload --config node.toml "$node"
soon grep 'does not trust the CA' old.log
refused old/file cat old/file

# openssl issues a certificate that expires in 20 seconds.
mkdir brief
cp next/ca.pem brief
touch index
echo 01 >serial
cat >ca.conf <<'END'
[ca]
default_ca = own
[own]
database = index
serial = serial
new_certs_dir = .
policy = any
default_md = sha256
[any]
commonName = optional
[client]
subjectAltName = DNS:client.keelfs
extendedKeyUsage = clientAuth
END
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=brief -keyout brief/key.pem -out request
openssl ca -batch -notext -config ca.conf -cert next/ca.pem -keyfile next/ca-key.pem -extensions client -in request \
    -out brief/cert.pem -enddate "$(date -u -d '+20 seconds' +%Y%m%d%H%M%SZ)"

# A mount with that certificate loses its access.
mounted expiring "$NODE1" --tls brief -o soft,timeout=1s
soon grep 'our certificate has expired' expiring.log
refused expiring/file cat expiring/file
