<?php
$locks = new Redis();
$locks->connect('127.0.0.1', 4654); // never pconnect: a lock ends with its connection

if (!$locks->rawCommand('LOCK', 'orders/42', 'WAIT', '5000')) {
    exit("somebody else works on it\n");
}
echo "working\n";
$locks->rawCommand('CHECK', 'orders/42'); // throws a RedisException if the lock was lost
$locks->rawCommand('UNLOCK', 'orders/42');
