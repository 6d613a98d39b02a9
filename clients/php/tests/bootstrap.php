<?php

declare(strict_types=1);

require __DIR__ . '/../vendor/autoload.php';

// The frameworks come from Debian's packages.
require_once 'Illuminate/autoload.php';
require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
require_once 'Symfony/Component/Lock/autoload.php';
require_once 'Symfony/Component/Yaml/autoload.php';
