# $ROWS is the manual's table of the ways to replace a file.
# needs: root setfacl

echo NEW >new
permissions() { stat -c '%u %g %a' mnt1/f && getfacl -cn mnt1/f; }

replace() {
    local version
    version=$(attribute version mnt1/f)
    case $1 in
        'update --rename') keelfs update mnt1/f --rename -- tr old NEW ;;
        update) keelfs update mnt1/f -- tr old NEW ;;
        'attribute cas') set_attribute cas "$version"$'\nNEW' mnt1/f ;;
        '>') cat new >mnt1/f ;;
        write) keelfs write /f new ;;
        cas) keelfs cas /f "$version" new ;;
        cp) keelfs cp new :/f ;;
        'txn --write') keelfs txn --write /f=new ;;
        'sed -i') sed -i s/old/NEW/ mnt1/f ;;
        'attribute replace-if') cp new mnt1/g && set_attribute replace-if "$version" mnt1/g && mv mnt1/g mnt1/f ;;
    esac
}

create() {
    rm -f mnt1/{f,link}
    echo old >mnt1/f
    chown 7:8 mnt1/f
    setfacl -m u:9:rw mnt1/f
    set_attribute ttl 1h mnt1/f
}

# check WAY CELLS
check() {
    local before first reader=old links=refused owner=stay expiry=stays
    create
    before=$(permissions)
    exec 8<mnt1/f
    first=$(dd bs=1 count=1 <&8)
    replace "$1"
    is NEW cat mnt1/f
    [ "$first$(cat <&8)" = old ] || reader=mixed
    is "$before" permissions || owner=change
    attribute ttl mnt1/f || expiry=ends

    create
    ln mnt1/f mnt1/link
    if replace "$1"; then
        links=$(tr NEW new <mnt1/link)
    fi
    test "$reader|$links|$owner|$expiry|" = "$2"
}

while IFS='|' read -r _ names cells; do
    IFS=, read -r -a ways <<<"$names"
    for way in "${ways[@]}"; do
        check "${way# }" "$cells"
    done
done <<<"$ROWS"

# A large content takes another way. It keeps the expiry too, and never gets that of its hidden file.
head -c 2M /dev/zero >large
for content in new large; do
    create
    keelfs write /f "$content"
    test "$(attribute ttl mnt1/f)" -le 3600
    keelfs write /f "$content" --ttl 0
    is none keelfs ttl /f
    keelfs write /f "$content"
    is none keelfs ttl /f
done
