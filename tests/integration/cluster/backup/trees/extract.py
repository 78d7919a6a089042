"""extract.py FLAG ARCHIVE: unpacks the archive into the working directory.

The flag is the one for tar, and is ignored.
"""

import sys
import tarfile

with tarfile.open(sys.argv[2]) as archive:
    # The default filter of newer versions of Python would change modes and owners.
    archive.extraction_filter = lambda member, path: member
    archive.extractall(".", numeric_owner=True)
