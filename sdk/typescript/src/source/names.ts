/** The files that describe a project. */

export const MANIFEST_NAMES = ["app.yaml", "app.yml"];
export const COMPOSE_NAMES = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
