# With one data node down, the witness makes the majority, and passes on what that node has missed.

form_cluster
echo first >first
echo second >second
crash a
soon keelfs write /first first
crash b
start a
are_intact first
soon keelfs write /second second
start b
crash w
are_intact first second
