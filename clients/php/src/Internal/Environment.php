<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * The settings in environment variables.
 *
 * @internal
 */
final class Environment
{
    /** What a shell, systemd or Docker leaves in a value from a .env file. Go's package validate has the same list. */
    private const NOISE = [
        '/[\p{Cc}\x{FEFF}]/u' => 'a carriage return or another invisible character',
        '/\x{FFFD}/u' => 'bytes that are not UTF-8',
        '/^\pZ|\pZ\z/u' => 'a space at its start or end',
        '/ #/' => 'a comment',
        '/^["\']|["\']\z|".*"|\'.*\'|\\\\ /' => 'quotes or an escaped space',
        '/^~|\$[A-Za-z_{(]|`.*`/' => 'a $ variable, command or ~ that only a shell expands',
    ];

    /**
     * Returns a variable, or '' if it is unset. Libraries that load .env files fill in the superglobals, and not the
     * process's environment.
     */
    public static function get(string $name): string
    {
        return (string) ($_ENV[$name] ?? $_SERVER[$name] ?? getenv($name));
    }

    /**
     * Returns the given prefix, or HOLDFAST_PREFIX for null.
     *
     * @throws \InvalidArgumentException If the prefix is that variable, and could differ between programs that read
     *     the same .env file.
     */
    public static function prefix(?string $prefix): string
    {
        $variable = self::get('HOLDFAST_PREFIX');
        if ($prefix !== null && $prefix !== $variable) { // a framework passes the variable on
            return $prefix;
        }
        $quoted = json_encode($variable, JSON_INVALID_UTF8_SUBSTITUTE | JSON_UNESCAPED_SLASHES);
        foreach (self::NOISE as $pattern => $description) {
            if (preg_match($pattern, $variable) !== 0) { // it is false for invalid UTF-8
                throw new \InvalidArgumentException(
                    "invalid HOLDFAST_PREFIX $quoted: it has $description, so programs that read the same .env file"
                    . ' could take different locks; write the bare value or, to keep this one, unset the variable and'
                    . ' pass the value as the prefix',
                );
            }
        }

        return $variable;
    }
}
