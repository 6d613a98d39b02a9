<?php

declare(strict_types=1);

namespace Holdfast\Symfony;

use Holdfast\Client;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\SharedLockInterface;

/**
 * A LockFactory whose locks start with their own TTL.
 *
 * Symfony tells a store the TTL only after the lock has been saved, and expects it to shorten the lock then. Holdfast
 * never shortens a confirmed expiry. Starting with a short TTL would be unsafe, because a Lock without a TTL never
 * extends it. This factory therefore passes the TTL ahead, in the key.
 */
final class HoldfastLockFactory extends LockFactory
{
    /** @param float $initialTtl The TTL in seconds of a lock that is created without one. */
    public function __construct(Client $client, float $initialTtl = 300.0)
    {
        parent::__construct(new HoldfastStore($client, $initialTtl));
    }

    public function createLockFromKey(Key $key, ?float $ttl = 300.0, bool $autoRelease = true): SharedLockInterface
    {
        $key->setState(HoldfastStore::TTL_STATE, $ttl ?: null);

        return parent::createLockFromKey($key, $ttl, $autoRelease);
    }
}
