# In the shape of the popular projects. The registry's address and the password come from .env.
services:
  web:
    image: ${REGISTRY}/web:latest
    restart: unless-stopped
    ports:
      - "8080:80"
    volumes:
      - ./site.conf:/etc/nginx/nginx.conf:ro
      - ./public:/usr/share/nginx/html
      - /etc/localtime:/etc/localtime:ro
    depends_on:
      db:
        condition: service_healthy
      cache:
        condition: service_started
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1/health"]
      interval: 10s
      timeout: 2m
      start_period: 20m

  db:
    image: ${REGISTRY}/postgres:17
    restart: unless-stopped
    ports:
      - "5432:5432"
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - database:/var/lib/postgresql/data
      - ./public:/public
    healthcheck:
      test: ["CMD", "pg_isready", "-t", "100", "-h", "127.0.0.1", "-U", "postgres"]
      interval: 10s
      timeout: 2m
      start_period: 20m

  # It has no restart policy, and has to come back all the same.
  cache:
    image: ${REGISTRY}/redis:7
    ports:
      - "6379:6379"
    volumes:
      - /srv/cache:/data

volumes:
  database:
