<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Lease;

/**
 * Hands a client's holds to renewers, and stops those when the client is closed.
 *
 * @internal
 */
final class Renewers
{
    /** @var \WeakMap<Renewer, true> A running one stays in this map even if the application drops its lease. */
    private \WeakMap $renewers;

    /** @param \Closure(int, float): list<Renewer> $open Takes their number, and the seconds until the first is due. */
    public function __construct(private readonly \Closure $open)
    {
        $this->renewers = new \WeakMap();
    }

    /**
     * Calls $request, which obtains up to $count holds and passes each to its argument. With autoRenew, that hands the
     * hold to a renewer. These are started before the request, so that a failure to start them leaves no lock behind.
     *
     * @template T
     * @param \Closure(\Closure(Hold): Hold): T $request
     * @return T
     */
    public function during(LockOptions $options, int $count, #[\SensitiveParameter] \Closure $request): mixed
    {
        $unused = $options->autoRenew ? $this->start($count, $options->ttl / 3) : [];
        try {
            return $request(function (Hold $hold) use (&$unused): Hold {
                if ($unused !== []) {
                    $hold->renewWith(array_shift($unused));
                }

                return $hold;
            });
        } finally {
            RenewalProcess::inOneWrite(fn () => array_map(fn (Renewer $renewer) => $renewer->stop(), $unused));
        }
    }

    /**
     * Renews leases that the caller has already, until they are released.
     *
     * @param list<Lease> $leases
     */
    public function keepAlive(array $leases): void
    {
        $holds = array_merge(...array_map(fn (Lease $lease) => $lease->requestRenewal(), $leases));
        if ($holds === []) {
            return;
        }
        $dueIn = min(array_map(fn (Hold $hold) => $hold->dueIn(), $holds));
        $renewers = $this->start(count($holds), $dueIn);
        $renew = fn (Hold $hold, Renewer $renewer) => $hold->renewWith($renewer);
        RenewalProcess::inOneWrite(fn () => array_map($renew, $holds, $renewers));
    }

    public function stop(): void
    {
        foreach ($this->renewers as $renewer => $_) {
            $renewer->stop();
        }
    }

    /** @return list<Renewer> */
    private function start(int $count, float $dueIn): array
    {
        $renewers = ($this->open)($count, $dueIn);
        foreach ($renewers as $renewer) {
            $this->renewers[$renewer] = true;
        }

        return $renewers;
    }
}
