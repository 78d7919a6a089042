# With a slower curve, the handshakes of a few clients can keep busy nodes from answering in time.
# needs: openssl

keelfs keys create authority
keelfs keys node authority node
keelfs keys client authority client
for certificate in authority/ca.pem node/cert.pem client/cert.pem; do
    says 'NIST CURVE: P-256' openssl x509 -in "$certificate" -noout -text
done
