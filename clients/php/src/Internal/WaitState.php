<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * How a call asks for the lock. That depends only on why its latest round of attempts failed.
 *
 * @internal
 */
enum WaitState
{
    /**
     * At first, and after status 429: the request does not wait. A free lock then costs the store less, and a daemon
     * that has too many waiters can still grant it.
     */
    case Trying;

    /** The lock is held: the request is a long poll. */
    case Waiting;

    /**
     * After any other failure: the request is a short poll, which keeps its place in the lock's queue, and soon reveals
     * that an outage is over.
     */
    case Retrying;
}
