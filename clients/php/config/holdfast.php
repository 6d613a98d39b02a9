<?php

// Configures the Holdfast client of a Laravel application.

return [
    // One or more daemons, such as holdfasts://locks1,locks2,locks3. The URL can also name TLS files.
    'url' => env('HOLDFAST_STORE') ?: null,

    // The secret of an access token with the role "user", unless it is in the URL.
    'access_token' => env('HOLDFAST_ACCESS_TOKEN'),

    // Prepended to every name. It must begin with the access token's prefix. Null selects the cache's prefix.
    // Give each site and environment its own, or they share their locks and the results of once().
    'prefix' => env('HOLDFAST_PREFIX'),

    // The seconds allowed for one request, in addition to any wait.
    'timeout' => 5,
];
