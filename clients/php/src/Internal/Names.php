<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * Converts between the names that an application uses and those in the store, which have the client's prefix.
 *
 * @internal
 */
final class Names
{
    public function __construct(public readonly string $prefix)
    {
    }

    /** Rejects an empty name or key, which the daemon would accept once it has a prefix. */
    public static function check(string $name): string
    {
        return $name === '' ? throw new \InvalidArgumentException('the name or key is empty') : $name;
    }

    public function full(string $name): string
    {
        return $this->prefix . self::check($name);
    }

    public function short(string $name): string
    {
        return str_starts_with($name, $this->prefix) ? substr($name, strlen($this->prefix)) : $name;
    }
}
