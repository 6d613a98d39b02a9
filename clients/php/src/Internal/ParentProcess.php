<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * The application's process, as RenewalLoop sees it.
 *
 * @internal
 */
final class ParentProcess
{
    private bool $hasLeft = false;

    /** @param int $id It could have ended before this process is able to ask for that. */
    public function __construct(public readonly int $id)
    {
    }

    public function isAlive(): bool
    {
        return $this->hasLeft ? posix_kill($this->id, 0) && !$this->isZombie() : posix_getppid() === $this->id;
    }

    /** A signal still reaches a process that has died, for as long as nobody reaps it. */
    private function isZombie(): bool
    {
        return str_contains((string) @file_get_contents("/proc/$this->id/status"), "\nState:\tZ");
    }

    /**
     * Goes on as an orphan if the parent waits for a child and has none but renewers. A loop that calls pcntl_wait()
     * until no child is left would otherwise keep its lock forever. This needs Linux.
     *
     * It is not done from the start, because an orphan stays a zombie in a container that has no init process.
     */
    public function leaveIfAwaited(): void
    {
        // The second look rules out a wait that has ended because its own child has.
        $isAwaited = !$this->hasLeft && $this->isWaiting() && $this->hasOnlyRenewers() && $this->isWaiting();
        if (!$isAwaited || !function_exists('pcntl_fork')) {
            return;
        }
        $fork = pcntl_fork();
        if ($fork > 0) {
            exit;
        }
        $this->hasLeft = $fork === 0;
    }

    private function isWaiting(): bool
    {
        return @file_get_contents("/proc/$this->id/wchan") === 'do_wait';
    }

    private function hasOnlyRenewers(): bool
    {
        $children = explode(' ', trim((string) @file_get_contents("/proc/$this->id/task/$this->id/children")));
        foreach ($children as $child) {
            if (!str_contains((string) @file_get_contents("/proc/$child/cmdline"), __DIR__ . '/renew.php')) {
                return false;
            }
        }

        return true;
    }
}
