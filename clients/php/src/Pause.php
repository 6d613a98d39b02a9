<?php

declare(strict_types=1);

namespace Holdfast;

/** A period in which the store grants no locks, as after a restart or failover. Later versions may add properties. */
final class Pause
{
    /**
     * @internal Use Client::inspect().
     * @param string $reason An explanation for people.
     * @param float $remaining For how many seconds the pause should go on, or 0 if that is unknown.
     */
    public function __construct(public readonly string $reason, public readonly float $remaining)
    {
    }
}
