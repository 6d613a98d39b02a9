<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/**
 * Several callers were waiting for each other's locks, and this one was chosen to give up. The others proceed once it
 * has released its leases. It may then start over.
 */
final class DeadlockException extends HoldfastException
{
    /**
     * @param list<array{name: string, holder: string}> $cycle The locks and their holders' labels. The caller waited
     *     for the first and holds the last.
     */
    public function __construct(string $message, public readonly array $cycle = [])
    {
        parent::__construct($message, 409);
    }
}
