"""pack.py ARCHIVE MEMBER…: writes exactly these members. bad-archives.sh describes their notation."""

import io
import re
import sys
import tarfile

TYPES = {"=": tarfile.REGTYPE, "&": tarfile.LNKTYPE, ">": tarfile.SYMTYPE, "/": tarfile.DIRTYPE}

with tarfile.open(sys.argv[1], "w") as archive:
    for word in sys.argv[2:]:
        name, sign, text = re.match("(.*?)([=>&]|/$)(.*)", word).groups()
        member = tarfile.TarInfo(name)
        member.type = TYPES[sign]
        if member.isfile():
            member.size = len(text)
        else:
            member.linkname = text
        archive.addfile(member, io.BytesIO(text.encode()))
