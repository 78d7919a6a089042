"""unpack_invitation.py DIRECTORY: writes the key files of the invitation on standard input into the directory."""

import base64
import json
import os
import sys

encoded = input().split(":")[1]
invitation = json.loads(base64.urlsafe_b64decode(encoded + "=="))
os.umask(0o077)
for name, text in invitation["files"].items():
    with open(f"{sys.argv[1]}/{name}", "w") as file:
        file.write(text)
