# `keelfs keys revoke` revokes all certificates of a file, or none.
# needs: openssl

count_revoked() {
    openssl crl -in ours/revoked.pem -text | grep -c 'Serial Number'
}

keelfs keys create ours
keelfs keys client ours a
keelfs keys client ours b --read-only
keelfs keys node ours c

# The authority's own certificate is skipped.
cat a/cert.pem ours/ca.pem b/cert.pem >both.pem
keelfs keys revoke ours both.pem
is 2 count_revoked

# A file with a certificate of another authority is refused as a whole.
keelfs keys create theirs
keelfs keys client theirs d
cat c/cert.pem d/cert.pem >mixed.pem
refused 'not valid' keelfs keys revoke ours mixed.pem
is 2 count_revoked
