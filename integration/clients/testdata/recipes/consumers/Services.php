<?php

final class Services
{
    public function createShipment(PDO $db, array $event): void
    {
        $db->prepare('INSERT INTO shipments VALUES (?)')->execute([$event['id']]);
        $this->call('shipping');
    }

    public function sendEmail(array $event, string $key): float
    {
        $this->call("email?key=$key");
        return NAN; // which JSON cannot represent
    }

    private function call(string $service): void
    {
        if (@file_get_contents(getenv('SERVICES_URL') . "/$service") === false) {
            throw new RuntimeException("$service failed");
        }
    }
}
