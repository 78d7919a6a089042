nodes 1
mkdir -p keel1/{etc/glusterfs,log/glusterfs,srv/old}
printf '%s\n' 'volume management' 'type mgmt/glusterd' 'option working-directory /var/lib/glusterd' 'option transport-type socket' \
    end-volume >keel1/etc/glusterfs/glusterd.vol
cat >steps <<END
glusterd; gluster volume create old 10.78.0.1:/srv/brick force; gluster volume start old
glusterfs --acl --volfile-server 10.78.0.1 --volfile-id old /srv/old
cd /srv/old; mkdir d; seq 99999 >d/file; ln d/file link; ln -s d/file symlink; echo old | tee gone >edited; chown 7:8 link
setfacl -m u:9:rw link; setfacl -dm g:9:rx d; setfattr -n user.a -v b link; truncate -s 50M holes; echo end >>holes
setfattr -n user.rsync.%stat -v '100644 0,0 5:5' link; ln link split
describe() (cd \$1; for f in \$(find . | sort); do getfacl -nP \$f; getfattr -hd \$f; [ -d \$f ] || { stat -c '%h %y' \$f; cksum \$f; }; done)
equal() { diff <(describe /srv/old) <(describe /srv/shared/data); [ \$(du -k /srv/shared/data/holes | cut -f1) -lt 1024 ]; }
$(example 1)
equal; rm gone; echo new >edited; ln edited d/edited; echo more >>holes
$(example 2)
equal; compare() { $(example 3); }; compare | diff /dev/null -
last() { $(example 2); }; cp -p link new; getfattr -d link | sed s/link/new/ | setfattr --restore=-; mv new split; last; compare | grep split; rm /srv/shared/data/split; last; equal
cd /srv/shared/data; echo later >d/later; ln d/later later; rm symlink; compare | grep later
$(example 4)
equal; umount /srv/old; if last; then false; fi; [ -e later ]
END
ssh keel1 bash -exo pipefail $PWD/steps
