# The command of prompt.sh: reads a line, and saves it in the file `answer`.
# shellcheck shell=sh

touch asks
read -r answer
echo "$answer" >answer
