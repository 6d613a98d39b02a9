<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * Carries requests to daemons, several at a time.
 *
 * @internal
 */
interface Channel
{
    /** Begins an exchange, which gets an outcome within its timeout provided that advance() is called. */
    public function start(Exchange $exchange): void;

    /** Lets the exchanges progress. It blocks for at most the given seconds, and may return at any time before. */
    public function advance(float $seconds): void;

    /** Ends an exchange and closes its connection, unless it has an outcome already. */
    public function cancel(Exchange $exchange): void;
}
