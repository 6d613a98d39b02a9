<?php

return [
    'default' => 'pgsql',
    'connections' => [
        'pgsql' => [
            'driver' => 'pgsql',
            'host' => env('PGHOST', '127.0.0.1'),
            'port' => env('PGPORT', 5432),
            'database' => env('PGDATABASE', 'postgres'),
            'username' => env('PGUSER', 'postgres'),
            'password' => env('PGPASSWORD', ''),
            'charset' => 'utf8',
        ],
    ],
];
