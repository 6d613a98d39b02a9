<?php

declare(strict_types=1);

require __DIR__ . '/../vendor/autoload.php';
require_once 'Symfony/Component/Lock/autoload.php'; // Debian's php-symfony-lock
