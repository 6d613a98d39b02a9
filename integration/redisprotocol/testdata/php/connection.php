<?php
// A connection-scoped lock: the daemon renews it, and releases it when the script ends for any reason.
$locks = new Redis();
$locks->connect('127.0.0.1', (int) (getenv('HOLDFAST_REDIS_PORT') ?: 4654)); // never pconnect
$locks->setOption(Redis::OPT_MAX_RETRIES, 0); // a new connection would not have the lock

$token = $locks->rawCommand('LOCK', 'orders/42', 'WAIT', 30000);
if (!$token) {
    throw new RuntimeException('orders/42 is busy');
}
echo "working with fencing token $token\n";
$locks->rawCommand('CHECK', 'orders/42'); // throws a RedisException if the lock was lost
$locks->rawCommand('UNLOCK', 'orders/42');
