"""headers.py TYPE NAME…: prints an archive whose members have no data, although their headers state a size."""

import sys
import tarfile

TYPES = {"file": tarfile.REGTYPE, "directory": tarfile.DIRTYPE, "fifo": tarfile.FIFOTYPE}
END_OF_ARCHIVE = bytes(1024)

for kind, name in zip(sys.argv[1::2], sys.argv[2::2], strict=True):
    member = tarfile.TarInfo(name)
    member.type = TYPES[kind]
    member.size = 0 if name == "f" else 1
    sys.stdout.buffer.write(member.tobuf())
sys.stdout.buffer.write(END_OF_ARCHIVE)
