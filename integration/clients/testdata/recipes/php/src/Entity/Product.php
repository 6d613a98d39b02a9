<?php

namespace App\Entity;

use Doctrine\ORM\Mapping as ORM;

#[ORM\Entity, ORM\Table(name: 'products')]
class Product
{
    #[ORM\Id, ORM\Column(name: 'sku')]
    public string $id;

    #[ORM\Column]
    public int $stock;
}
