<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\HoldfastException;

/**
 * Runs cleanups where PHP skips finally blocks: after exit, a fatal error, a time limit or a disconnected browser.
 *
 * @internal
 */
final class Shutdown
{
    /** The room that the cleanups get after the script has run out of memory. */
    private const EXTRA_MEMORY_BYTES = 8 << 20;

    private static ?self $instance = null;

    /** @var array<int, \Closure(?\Throwable): void> From the outermost to the innermost. */
    private array $cleanups = [];

    /**
     * Calls $work, and $cleanUp if that does not return. A forked child never cleans up, since its parent still relies
     * on the locks.
     *
     * @template T
     * @param callable(): T $work
     * @param callable(?\Throwable): void $cleanUp Receives what $work threw, or null if the script is ending. Its
     *     HoldfastException is ignored, because the work's failure takes precedence.
     * @return T
     */
    public static function guard(callable $work, callable $cleanUp): mixed
    {
        $pid = getmypid();
        $cleanup = static function (?\Throwable $cause) use ($pid, $cleanUp): void {
            try {
                if (getmypid() === $pid) {
                    $cleanUp($cause);
                }
            } catch (HoldfastException) {
                // The lock is gone or will expire, and a failed release has been logged.
            }
        };
        $shutdown = self::$instance ??= new self();
        $shutdown->cleanups[spl_object_id($cleanup)] = $cleanup;
        $returned = false;
        $cause = null;
        try {
            $result = $work();
            $returned = true;

            return $result;
        } catch (\Throwable $cause) {
            throw $cause;
        } finally {
            // This block also runs if a suspended fiber is destroyed, which throws nothing that can be caught.
            unset($shutdown->cleanups[spl_object_id($cleanup)]);
            if (!$returned) {
                $cleanup($cause);
            }
        }
    }

    /**
     * Calls $work and then $finally, like a finally block that also runs when the script ends. Unlike in guard(), what
     * $finally throws replaces the outcome of $work. A forked child does not call it.
     *
     * @template T
     * @param callable(): T $work
     * @param callable(): void $finally
     * @return T
     */
    public static function ensure(callable $work, callable $finally): mixed
    {
        $pid = getmypid();
        $failure = null;
        $result = self::guard(function () use ($work, &$failure): mixed {
            try {
                return $work();
            } catch (\Throwable $failure) {
                return null; // so that guard() calls $finally only if the script ends
            }
        }, $finally);
        if (getmypid() === $pid) {
            $finally();
        }

        return $failure === null ? $result : throw $failure;
    }

    private function __construct()
    {
        register_shutdown_function(function (): void {
            if ($this->cleanups === []) {
                return;
            }
            if (str_starts_with(error_get_last()['message'] ?? '', 'Allowed memory size')) {
                ini_set('memory_limit', memory_get_usage(true) + self::EXTRA_MEMORY_BYTES);
            }
            // Go to the end of the list, because the work may have registered a function that needs its lock.
            register_shutdown_function($this->run(...));
        });
    }

    /** If a shutdown function exits, PHP skips the later ones but still calls destructors. */
    public function __destruct()
    {
        $this->run();
    }

    private function run(): void
    {
        while ($this->cleanups !== []) {
            $cleanup = array_pop($this->cleanups);
            $cleanup(null);
        }
    }
}
