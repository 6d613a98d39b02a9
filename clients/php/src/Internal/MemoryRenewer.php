<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * Keeps a FakeClient's lease from expiring, without a process.
 *
 * @internal
 */
final class MemoryRenewer implements Renewer
{
    private string $owner = '';
    private float $cutoff = INF;

    public function __construct(private readonly MemoryDaemon $daemon)
    {
    }

    public function start(string $id, float $renewAt, float $deadline): void
    {
        $this->owner = Handle::parse($id)->owner;
        $this->daemon->renewAutomatically($this->owner, $this);
    }

    public function stopAt(float $cutoff): void
    {
        $this->cutoff = min($this->cutoff, $cutoff);
        $this->daemon->stopRenewingAt($this->owner, $cutoff);
    }

    public function releaseOnLoss(string $otherId): void
    {
        // No other process could start a fake's job while its work hangs.
    }

    public function report(): Report
    {
        $deadline = $this->daemon->deadline($this->owner);
        // As with a real client, nothing notices a loss once the renewals have stopped.
        if (Time::now() >= $this->cutoff) {
            $deadline = max($deadline, $this->cutoff);
        }

        return new Report($deadline);
    }

    public function stop(): void
    {
        $this->stopAt(Time::now());
    }
}
