<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * Says where the command-line version of PHP may be. It looks at no file, which open_basedir could forbid.
 *
 * @internal
 */
final class PhpPrograms
{
    /**
     * Returns the paths to try, in order. The arguments are PHP_SAPI, PHP_BINARY and PHP_BINDIR.
     *
     * @return list<string>
     */
    public static function find(string $sapi, string $binary, string $directory): array
    {
        $chosen = getenv('PHP_BINARY'); // as in Symfony
        $programs = $chosen ? [$chosen] : [];
        if (in_array($sapi, ['cli', 'cli-server'], true)) {
            $programs[] = $binary;
        }
        // Under PHP-FPM or Apache, the binary is the server. Debian has a command for each installed version.
        $programs[] = sprintf('%s/php%d.%d', $directory, PHP_MAJOR_VERSION, PHP_MINOR_VERSION);
        $programs[] = "$directory/php";
        // In a static build, such as Laravel Herd's, the directory is meaningless, and php84 is beside php84-fpm.
        if (str_contains(basename($binary), '-fpm')) {
            $programs[] = dirname($binary) . '/' . str_replace('-fpm', '', basename($binary));
        }
        if ($binary !== '') {
            $programs[] = dirname($binary) . '/php';
        }

        return $programs;
    }
}
