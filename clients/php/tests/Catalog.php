<?php

declare(strict_types=1);

namespace Holdfast\Tests;

/** The service that the manual's examples of long work use. */
final class Catalog
{
    public bool $wasRenewing = false;
    public int $token = 0;

    /** Declares a class from a page of the manual in this namespace. */
    public static function declareExample(string $page, string $class): void
    {
        preg_match("/```php\n([^`]*class $class\b.*?)```/s", file_get_contents(__DIR__ . "/../$page"), $match);
        eval('namespace ' . __NAMESPACE__ . "; $match[1]");
    }

    /** Reports whether this process has a child other than the tests' daemon. */
    public static function hasRenewer(): bool
    {
        $children = trim(file_get_contents(sprintf('/proc/self/task/%d/children', getmypid())));

        return $children !== (string) Environment::$daemonPid;
    }

    public function download(): array
    {
        $this->wasRenewing = self::hasRenewer();

        return [];
    }

    public function replace(array $products, int $token): void
    {
        $this->token = $token;
    }
}
