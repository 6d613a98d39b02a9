<?php

// The program around the PHP recipe in docs/guides/consumers.md. See ../../../consumers_test.go.

require getenv('AUTOLOAD');
require __DIR__ . '/Services.php';
require __DIR__ . '/Handlers.php';

[, $kind, $id] = $argv;
$handlers = new Handlers(new PDO('pgsql:'), new Holdfast\Client(), new Services());
$handlers->{'handle' . ucfirst($kind)}(['id' => $id]);
echo "acknowledged\n";
