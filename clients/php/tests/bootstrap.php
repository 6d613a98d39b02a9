<?php

declare(strict_types=1);

if (is_file(__DIR__ . '/../vendor/composer/installed.json')) {
    require __DIR__ . '/../vendor/autoload.php';
} else {
    // Without "composer install", the libraries come from Debian's packages, which are on the include path. The
    // autoloader of "composer dump-autoload" will not do: Symfony asks it for a class that only an installation has.
    $libraries = [
        'Illuminate', 'Psr/Log', 'Symfony/Bundle/FrameworkBundle', 'Symfony/Component/Lock', 'Symfony/Component/Yaml',
    ];
    foreach ($libraries as $library) {
        if (stream_resolve_include_path("$library/autoload.php") !== false) {
            require_once "$library/autoload.php";
        }
    }
    spl_autoload_register(function (string $class): void {
        $path = strtr($class, ['Holdfast\\Tests\\' => 'tests/', 'Holdfast\\' => 'src/', '\\' => '/']);
        if (is_file(__DIR__ . "/../$path.php")) {
            require __DIR__ . "/../$path.php";
        }
    });
}

// The developer's own settings must not reach the clients under test.
foreach (['HOLDFAST_STORE', 'HOLDFAST_PREFIX', 'HOLDFAST_ACCESS_TOKEN'] as $variable) {
    putenv($variable);
    unset($_ENV[$variable], $_SERVER[$variable]);
}

if (!getenv('HOLDFAST_TEST_URL')) {
    putenv('HOLDFAST_TEST_URL=' . Holdfast\Tests\Environment::startDaemon());
}
