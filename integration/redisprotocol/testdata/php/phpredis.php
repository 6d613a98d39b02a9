<?php
$locks = new Redis();
$locks->pconnect('127.0.0.1', (int) (getenv('HOLDFAST_REDIS_PORT') ?: 4654));

$lease = $locks->rawCommand('LOCK', 'orders/42', 'TTL', 60000, 'WAIT', 30000);
if (!$lease) {
    throw new RuntimeException('orders/42 is busy');
}
[$id, $token] = $lease;
try {
    echo "working with fencing token $token\n";
    $locks->rawCommand('RENEW', $id); // throws a RedisException if the lock was lost
} finally {
    $locks->rawCommand('RELEASE', $id);
}
