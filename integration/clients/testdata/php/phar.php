<?php

// Packs the client's source directory, the first argument, into a phar at the second, which need not end in ".phar".
// Requiring that file registers an autoloader, which uses an alias as the stubs of Box do.

declare(strict_types=1);

[, $source, $path] = $argv;
$phar = new Phar("$path.phar");
$phar->buildFromDirectory($source);
$phar->setStub(<<<'PHP'
    <?php
    Phar::mapPhar('client');
    spl_autoload_register(function (string $class): void {
        if (str_starts_with($class, 'Holdfast\\')) {
            require 'phar://client' . strtr(substr($class, strlen('Holdfast')), '\\', '/') . '.php';
        }
    });
    __HALT_COMPILER();
    PHP);
rename("$path.phar", $path);
