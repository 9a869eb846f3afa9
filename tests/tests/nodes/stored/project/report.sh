# Needs the file that an earlier step has kept, and the results of all items.
[ "$(cat kept.txt)" = "kept $WORD" ] && echo "$SQUARES" > "$RELAIS_RESULT_FILE"
