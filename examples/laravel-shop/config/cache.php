<?php

return [
    'default' => env('CACHE_STORE', 'holdfast'),
    'prefix' => 'shop/',
    'stores' => [
        'holdfast' => ['driver' => 'holdfast', 'values' => 'array'],
        'array' => ['driver' => 'array'],
    ],
];
