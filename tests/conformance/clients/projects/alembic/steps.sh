# The migrations are generated from the difference between the models and the database.
alembic() { "$PYTHON" -m alembic "$@" 2>&1; }
mkdir migrations/versions
export VERSION=1
alembic revision --autogenerate --rev-id 1 -m create
alembic upgrade head
"$PYTHON" crud.py
alembic check
export VERSION=2
alembic revision --autogenerate --rev-id 2 -m extend
cat migrations/versions/*.py
alembic upgrade head
schema
alembic check
alembic downgrade -1
alembic current
schema
alembic downgrade base
schema
