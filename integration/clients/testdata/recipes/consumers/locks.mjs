import { Client } from "holdfast-client";

export const locks = new Client();
