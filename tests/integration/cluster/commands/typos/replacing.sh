# `keelfs cp`, `mv` and `generate` replace no file by surprise.

# Two sources would get the same name.
mkdir a b
echo a >a/x
echo b >b/x
keelfs mkdir /d
refused 'the same name' keelfs cp a/x b/x :/d

# A target that ends with a slash is a directory, or the new name of a directory.
keelfs cp a/x :/one
keelfs cp b/x :/two
refused 'that is no directory' keelfs mv /one /two/
no_match 'leave out the slash' said
refused 'that is no directory' keelfs mv /one /missing/
is b keelfs read /two
keelfs mv /one /d/
keelfs mv /d /e/
is a keelfs read /e/one

# Edited settings are kept.
keelfs generate new/files
echo '# mine' >new/files/keelfs.toml
says keelfs.toml.new keelfs generate new/files
is '# mine' cat new/files/keelfs.toml
