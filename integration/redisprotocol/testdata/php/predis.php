<?php
require 'Predis/Autoloader.php'; // with Composer, require vendor/autoload.php instead of these two lines
Predis\Autoloader::register();

$locks = new Predis\Client('redis://127.0.0.1:' . (getenv('HOLDFAST_REDIS_PORT') ?: 4654) . '/0');

// executeRaw returns an error as a string, which could be mistaken for success.
function command(Predis\Client $locks, ...$args)
{
    $reply = $locks->executeRaw($args, $failed);
    return $failed ? throw new RuntimeException($reply) : $reply;
}

$lease = command($locks, 'LOCK', 'orders/42', 'TTL', 60000, 'WAIT', 30000);
if (!$lease) {
    throw new RuntimeException('orders/42 is busy');
}
[$id, $token] = $lease;
try {
    echo "working with fencing token $token\n";
    command($locks, 'RENEW', $id); // throws if the lock was lost
} finally {
    command($locks, 'RELEASE', $id);
}
