<?php

declare(strict_types=1);

namespace Holdfast\Laravel;

use Illuminate\Console\Scheduling\CacheSchedulingMutex;
use Illuminate\Console\Scheduling\Event;

/**
 * Does for onOneServer() what EventMutex does for withoutOverlapping(), with Laravel's own name and expiry.
 *
 * @internal
 */
final class SchedulingMutex extends CacheSchedulingMutex
{
    public function create(Event $event, \DateTimeInterface $time): bool
    {
        return $this->lock($event, $time)?->claimForSchedule() ?? parent::create($event, $time);
    }

    public function exists(Event $event, \DateTimeInterface $time): bool
    {
        return $this->lock($event, $time)?->isLockedForSchedule() ?? parent::exists($event, $time);
    }

    private function lock(Event $event, \DateTimeInterface $time): ?HoldfastLock
    {
        $store = $this->cache->store($this->store)->getStore();

        return $store instanceof HoldfastStore ? $store->lock($event->mutexName() . $time->format('Hi'), 3600) : null;
    }
}
