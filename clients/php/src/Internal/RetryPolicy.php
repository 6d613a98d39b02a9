<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * How long an Acquisition keeps trying while the daemons or their store are unavailable.
 *
 * @internal
 */
enum RetryPolicy
{
    /** Until the call's wait ends. */
    case WithinWait;

    /** Likewise, but it gives up sooner if an outage lasts for the client's timeout. */
    case FailInOutage;

    /**
     * Until the wait ends, but for at least a few seconds and half of the minimum hold time. A scheduled job often has
     * no wait, and would otherwise miss its run because of a brief outage.
     */
    case ScheduledJob;
}
