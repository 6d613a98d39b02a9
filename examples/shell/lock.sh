#!/bin/bash
coproc redis-cli -p 4654 # a lock ends with its connection, so one redis-cli stays for the whole script
ask() { echo "$*" >&"${COPROC[1]}" && read -r reply <&"${COPROC[0]}"; }

ask LOCK orders/42 WAIT 5000
if [[ $reply != [0-9]* ]]; then
	echo "somebody else works on it: $reply"
	exit 1
fi
echo working
ask CHECK orders/42
if [[ $reply != [0-9]* ]]; then
	echo "the lock was lost: $reply"
	exit 1
fi
ask UNLOCK orders/42
