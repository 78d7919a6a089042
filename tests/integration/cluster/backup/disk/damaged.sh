# Of a damaged disk, all that is intact is saved, and the rest is named.

{
    head -c 3M /dev/urandom
    echo this is in-the-middle
    head -c 3M /dev/urandom
} >large
echo earliest | keelfs write /earliest
keelfs cp large :/large
echo first | keelfs write /first
echo this is doomed-content | keelfs write /small
echo third | keelfs write /third
keelfs mkdir /doomed-name
echo fourth | keelfs write /fourth
keelfs cluster kill 1

# Damaged contents cost only their files, whose intact parts get another name.
flip in-the-middle
flip doomed-content
exits_with 75 rescue --to contents.tar 2>said
has_said 'damaged: /large'
has_said 'damaged: /small'
keelfs verify contents.tar
mkdir contents
tar -xf contents.tar -C contents
is 'doomed-name earliest first fourth large.keelfs-damaged third' on_one_line ls contents
cmp --bytes 1M large contents/large.keelfs-damaged
cmp --ignore-initial 5M large contents/large.keelfs-damaged
is fourth cat contents/fourth

# After a damaged change of the names, the tree is that of before.
flip doomed-name
exits_with 75 rescue --to names.tar 2>said
has_said 'may lack changes'
is third tar -xOf names.tar ./third
tar -tf names.tar | no_match doomed

# Of a truncated segment, the beginning is used.
truncate -s 2M cluster/node-1/log/*1.seg
exits_with 75 rescue --to truncated.tar 2>said
has_said truncated
is earliest tar -xOf truncated.tar ./earliest

# With zeros in place of its end, a log looks as after a crash. Only a warning is possible.
truncate -s 64M cluster/node-1/log/*1.seg
says 'ends in an incomplete write' rescue --to zeros.tar
