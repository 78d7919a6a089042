# `keelfs keys revoke` gives up if another process keeps the directory of the authority locked.

keelfs keys create ours
keelfs keys client ours a
refused 'another process has locked it' flock ours timeout 120 keelfs keys revoke ours a
test ! -e ours/revoked.pem
