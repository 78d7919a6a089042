# shellcheck shell=sh
# The package contains the manual, the files that the manual tells users to copy, and the target of each relative link.
dpkg -i keelfs.deb
cd /usr/share/doc/keelfs || exit
ls README.md SEMANTICS.md CONTRIBUTING.md docs/setup.md contrib/keelfs.rules.yml contrib/keelfs.dashboard.json

# Each line is PAGE:TARGET. A target with a colon is a URL.
links=$(grep -roP --include='*.md' '\]\(\K[^ #:)]+(?=[#)])' .)
set +x
status=0
for link in $links; do
    page=${link%:*}
    target=${link#*:}
    if [ ! -e "${page%/*}/$target" ]; then
        echo "$page links to $target, which is not in the package" >&2
        status=1
    fi
done
exit $status
