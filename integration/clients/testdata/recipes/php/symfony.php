<?php

// Serves the guide's Symfony controller. Debian has no DoctrineBundle, so this loads the entity as that would: before
// the controller runs.

use Doctrine\DBAL\DriverManager;
use Doctrine\ORM\{EntityManager, ORMSetup};

require 'Doctrine/ORM/autoload.php';
require 'Symfony/Bundle/FrameworkBundle/autoload.php';
require getenv('AUTOLOAD');
require __DIR__ . '/src/Entity/Product.php';
require __DIR__ . '/src/Controller/OrderController.php';

$config = ORMSetup::createAttributeMetadataConfiguration([__DIR__ . '/src/Entity'], isDevMode: true);
$entities = new EntityManager(DriverManager::getConnection(['driver' => 'pdo_pgsql', 'user' => 'postgres']), $config);
$product = $entities->find(App\Entity\Product::class, basename($_SERVER['REQUEST_URI']));
if ($product === null) {
    http_response_code(404);
    exit;
}
(new App\Controller\OrderController())->buy($product, new Holdfast\Client(), $entities)->send();
