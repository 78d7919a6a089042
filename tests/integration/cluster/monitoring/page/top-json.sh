# Prints two reports of `keelfs top --json`, which must end when its pipe is closed.

"$KEELFS" top --json --interval 300ms --dir "$DIR" | head -n 2
