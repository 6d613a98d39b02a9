<?php

return [
    'default' => 'holdfast',
    'prefix' => 'shop/',
    'stores' => [
        'holdfast' => ['driver' => 'holdfast', 'values' => 'array'],
        'array' => ['driver' => 'array'],
    ],
];
